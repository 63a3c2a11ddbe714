"""Work queues, built in the client from rows and atomic batches. The nodes know nothing of queues (rule 52).

Begin with `rows`, which describes what is stored. `queue` has the operations of a queue, `claims` lets a worker find
and claim a job, and `held_job` renews and finishes it. `settings` checks the caller's options.
"""
