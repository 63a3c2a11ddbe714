"""Runs the shipped Redis and MongoDB gateways in a simulated cluster, with the loads of `zkv.lab.loads`.

Begin with `part.py`, which adds gateways, their faults and their loads to a run. Gateways are asyncio programs, so
`program.py`, `event_loop.py` and `transport.py` provide asyncio on simulated time. `drivers.py` takes the place of the
client libraries, and `swarm.py` draws the loads and limits of a seed.

Each seed draws two of the loads, each with its own checks. At the end all data is deleted, and no page, document or
index entry may remain. In some seeds, collated indexes begin with approximate keys, so the gateways rebuild them.
"""
