"""Crossed runs find bugs between features: several features share tables while faults hit them (`zkv sim --crossed`).

A use is the load of one feature, such as locks or queues. An event is a fault or an admin operation, such as an outage
or a drop. A shot begins one or two events at a chosen moment, such as right after a commit entry.

Begin with `run.py`. `matrix.py` names the uses and events, `events.py` implements the events, and `aiming.py` fires the
shots. The uses are in `native`, `gateways` and `apps.py`. `coverage.py` counts which event has hit which use.

To add a use of the native client, name it in `matrix.py`. Write a function in a module of `native/` that records its
operations in the model, and list that function in `native/load.py`. To add an event, name it in `matrix.py` too. Write
its function in `events.py`, and list it in the table at the end of that file.
"""
