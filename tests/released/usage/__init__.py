"""What users store with zkv, as a table of cases that runs under earlier releases and under this code.

The archives have few kinds of values. These cases show that this code reads the others as a release has written them.
The cases use only what those releases offer. `tests/released/test_usage.py` runs them.
"""
