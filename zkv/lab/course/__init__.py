"""Tests the servers that a student writes for the course "Datos y particionamiento" (`zkv course check`).

Begin with `shards.py`, which has the steps for the exercise. `ring.py` has those for consistent hashing.
docs/start/course-code.md states the form of each route.
"""
