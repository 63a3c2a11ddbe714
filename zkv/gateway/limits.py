"""Limits that all protocols of a gateway share.

Read them at the time of use, as `limits.LOG_PAUSE_S`, so that tests can set small values.
"""

LOG_PAUSE_S = 60.0  # between two log lines of one kind that clients cause
