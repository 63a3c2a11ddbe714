"""Lets gateways appear to clients as single servers, as Sentinels or as a Redis Cluster.

Begin with `modes`, which declares what a mode decides for a connection. `cluster_slots` has the mode of a Redis
Cluster, and `sentinel_mode` that of a Sentinel. `listeners` gives each address of a gateway its mode. `members` finds
the other gateways that serve in the same mode.
"""
