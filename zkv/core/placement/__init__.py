"""The arithmetic of placement: which nodes should hold the replicas and leaders of each shard.

These modules know nothing of plans or messages; the coordinator's schedulers call them. `assignment` places a table's
shards by the `hash_ring`, within the `fair_shares` of the nodes; begin there. `table_placement` uses it for new tables.
`range_balancer` evens out the bytes and requests of range tables, from `load_average`. `sliced_work` spreads long
computations over several turns.
"""
