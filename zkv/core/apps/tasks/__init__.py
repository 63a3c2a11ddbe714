"""Tasks: the jobs of an app's functions, with results, limits by key and schedules, on the work queues of `queues`.

Begin with `zkv.core.formats.tasks`, which describes what is stored. `options` checks what a task declares, and `jobs`
has the operations of producers and waiters. Each queue of a worker has a `queue_source`, which ends jobs and claims
them by `held`, keeps the limits by `subqueues`, and serves the `schedules`. `overview` reads what operators see.
`listing` finds jobs by task and state, `stored_job` changes one, `bulk` changes many, and `pauses` stops the claims.
`of_tenants` adds what `per_tenant` tasks need, and `tenant_jobs` deletes and copies all jobs of one tenant.
"""
