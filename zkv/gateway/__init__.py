"""The gateway: a process that serves Redis, MongoDB and HTTP clients, and is itself a client of the cluster.

Begin with `run`, which connects to the cluster and starts one `Service` (see `service`) for each protocol: `redis`,
`mongo`, `http` and `course`. All services share one event loop and one client. They also share `connections`, which
limits the memory and time of each connection, and `access`, which checks logins and rights. `dashboard` is the console
for browsers. A gateway stores no data, so any number of gateways can serve one cluster.
"""
