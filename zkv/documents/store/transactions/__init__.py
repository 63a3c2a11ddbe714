"""Runs several operations as one serializable transaction.

Begin with `transaction`. `overlay` shows an operation the earlier writes of its transaction, and `reads` has what the
commit must find unchanged. `repetitions` lets an attempt after a conflict succeed.
"""
