"""`zkv worker`: runs the tasks of an app, or one function for each job of some queues.

Begin with `supervisor`, which claims the jobs, renews their leases and finishes them. It runs no job itself. Its `pool`
passes them to child processes, the runners, because only a process can be ended whatever its code does. A `runner`
makes an `attempt`, and reports its ending. `program` describes the user's code to both sides.
"""
