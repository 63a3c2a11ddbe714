"""The coordinator: it keeps the shard map, and decides where replicas and leaders go.

The coordinators form one Raft group, the coordinator group (`group`), which replicates the map and the plans in
progress (`state`). Its leader runs the `placement_driver`. The driver collects what nodes report (`nodes`) and what
administrators request (`admin`). `schedulers` decide which changes to plan, and `operators` carry out the plans by
commands to nodes. `recovery` rebuilds a lost map. Begin with `turn`, then read `PlacementDriver._next_command`.
"""
