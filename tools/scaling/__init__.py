"""The benchmark of scaling: `loads.py` sends requests, `measurement.py` finds their cost, and `plot.py` draws it."""
