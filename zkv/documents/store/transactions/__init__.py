"""Runs several operations on documents as one serializable transaction.

Transactions are optimistic: they buffer their writes, and check at the commit that what they have read is unchanged.
Begin with `transaction`, which intercepts the requests of each operation. `store.overlay` holds the buffered writes and
shows them to later operations. `conflict_checks` verifies that all reads belong to one moment. `repetitions` helps an
attempt after a conflict to succeed, and `commit_outcomes` lets a driver repeat a commit safely.
"""
