"""A cluster of processes on this machine, for `zkv up` and for test clusters.

`cluster` and `gateway` choose the names, ports and commands of the processes. `procfile` runs them, `cluster_log`
collects their output, and `process_reaper` kills them if their parent dies. `health` tells when the cluster serves.
`orders` and `nodes` let another command add, stop or kill the nodes of a running `zkv up`.

`zkv up` does not use honcho, which can ignore signals, and leaves its processes running if it is killed.
"""
