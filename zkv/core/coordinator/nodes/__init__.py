"""What the leading coordinator knows about the nodes, and what it sends to all of them.

This knowledge is kept only in memory, and the nodes report it again to a new leader. `registry` handles registrations
and heartbeats. `liveness` and `reachability` decide which nodes are up, and `replica_reports` keeps what they report
about their replicas. `node_eligibility` tells schedulers which nodes may keep or receive replicas. Begin with
`registry`.
"""
