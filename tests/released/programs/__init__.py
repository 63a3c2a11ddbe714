"""Programs without expected results. Two versions of zkv run them, so a change shows that nobody has thought of.

`program.py` says how to write one, `comparison.py` runs them, and `differences/` has the intended changes.
"""
