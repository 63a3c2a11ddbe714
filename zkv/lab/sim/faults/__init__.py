"""Draws the faults of a simulated run, and injects them.

Begin with `swarm.py`, which draws the kinds of fault of a seed; this selection is called its swarm. `injector.py`
injects them at random times and repairs them. It has the faults of processes, links and disks itself, and calls other
modules for the rest. After the recovery, `availability.py` injects faults under which certain requests must succeed.
"""
