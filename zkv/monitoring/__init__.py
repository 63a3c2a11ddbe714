"""Turns the statuses of a cluster's processes into what `zkv status`, the console and the metrics show.

Begin with `cluster_state`: its ClusterState combines the shard map with the status of each process, whose fields
`process_status` declares. `live_nodes`, `coordinators` and `gateways` decide which processes are up. From a
ClusterState, `problems` lists what is wrong, `explanations` words the answers of `zkv explain`, and `metrics` derives
the metrics of the whole cluster. `problem_kinds` declares what can be wrong, and `alerts.yml` has the alert rules for
Prometheus.
"""
