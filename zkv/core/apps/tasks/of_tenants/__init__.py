"""The jobs of `per_tenant` tasks. They lie in the queues of the app's partitions, beside the tenants' documents.

`producers` queues and finds them in one tenant. A worker has a `source` for each partition and queue. These take
`turns`, and each reads its tenants in a `cycle`. `shares` divides the slots among tenants. `claims` starts only the
jobs of tenants that exist, and `subqueues` keeps their limits. `ticks` gives each tenant the job of a schedule.
`successors` carries ticks and limits over a restore.
"""
