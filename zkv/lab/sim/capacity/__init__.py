"""Measures the CPU time of the real coordinator's turns in a large cluster (`zkv sim-placement`).

Begin with `events.py`, which causes events such as the death of a node, and times each turn. `process.py` runs the
coordinator in memory, starting from the shard map of `first_map.py`. The nodes are cheap models (`model.py`).
"""
