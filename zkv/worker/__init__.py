"""`zkv worker`: runs a user's function for each job of a queue.

Begin with `supervisor`, which claims the jobs. It passes them to child processes, the runners, because only a process
can be ended whatever its code does. Both have the job's lease, and only one of them can finish the job (rule 52).
"""
