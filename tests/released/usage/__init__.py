"""What users do with zkv, as a table of cases that runs under earlier releases and under this code.

The other tests of releases compare names and stored bytes, so they cannot see that a correct program is now refused.
The cases use only what those releases offer. `tests/released/test_usage.py` runs them.
"""
