"""Lets gateways appear to clients as single servers, as Sentinels or as a Redis Cluster.

Begin with `cluster_and_sentinel_modes`, which decides what a connection may do and where its client is redirected.
`listeners` gives each address of a gateway its mode. `members` finds the other gateways that serve in the same mode.
"""
