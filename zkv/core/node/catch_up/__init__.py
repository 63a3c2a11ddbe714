"""Keeps the members of a shard from being left behind.

`streams` sends a lagging member the entries of the kept log. `reports` has what nodes tell each other for that, and
`bulk_writes` delays large writes while a member lags. Begin with `service`, which connects them to the node.
"""
