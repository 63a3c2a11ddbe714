"""The uses of crossed runs that go through the native client.

Begin with `load.py`, which gives each use its workers (`worker.py`). A worker repeats a round, which is a function of
`rows.py`, `transactions.py`, `queues.py`, `changefeeds.py` or `reservations.py`. The rounds record their reads and
writes in the model (`model.py`), which checks at the end that each read has returned a possible value.
The rounds of `memoized.py` check their results themselves.
"""
