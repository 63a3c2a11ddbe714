"""Checkers that judge a history: the operations of clients, with their times and results.

They do no I/O, and the simulator and `zkv chaos` share them. Begin with `history.py`, which defines the history of
single keys. `check_all.py` runs its four checkers: `linearizability.py`, `growing_set.py`, `counter.py` and
`stale_reads.py`. Each returns a verdict (`verdict.py`).

The other checkers have records of their own: `serializability.py` and `list_append.py` for transactions,
`cleared_list.py` for flushes, `expiry.py` for locks and TTLs, `work_queue.py` for jobs, and `model_order.py` for the
operations of any model.
"""
