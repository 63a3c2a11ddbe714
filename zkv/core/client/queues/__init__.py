"""Work queues, built in the client from rows and atomic batches. To the nodes, they are ordinary rows (rule 52).

Begin with `rows`, which describes what is stored. `queue` has the operations of a queue, `claims` lets a worker find
and claim a job, and `held_job` renews and finishes it. `settings` checks the caller's options.
"""
