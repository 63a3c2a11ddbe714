"""Decides which replica moves, leader transfers, splits and merges the cluster needs.

`replicas` plans moves when nodes join, leave or fail, to the nodes that `replica_targets` computes; begin there.
`range_balance` evens out bytes and requests, and `leaders` evens out the number of leaders. `splits`, `node_splits` and
`merges` change the borders of shards. `leader_gathering` puts the leaders of nodes that share a machine on one node.
`leader_preferences` says which nodes should not lead, and `preferred_transfers` moves their leaders.
The arithmetic is in `zkv.core.placement`, and `operators` carries out the plans.
"""
