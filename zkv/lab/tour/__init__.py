"""Demonstrates a cluster of real processes under load, and draws plots (`zkv tour`).

Begin with `tour.py`, which has the steps: it writes rows, then adds, kills and drains nodes. `hotspot.py` is the last
step, in which splits spread a hot range. `plots.py` and `svg.py` draw the results, and `ring_model.py` has the hash
ring of the course.
"""
