"""Work queues, built in the client from rows and atomic batches (rule 52).

Begin with `zkv.core.formats.queues`, which describes what is stored, and what the nodes know of it.
`rows` builds the keys and requests of one queue. `queue` has the operations of a queue, `claims` lets a worker find
and claim a job, and `held_job` renews and finishes it. `settings` checks the caller's options.

`zkv worker` claims and acknowledges in batches: its `dispatcher` has a `source` for each queue.
"""
