"""The work of a node that time causes, and not a message.

`work` runs it; begin there. `peer_reachability` reports peers that do not answer, and `leaderless_shards` warns of
shards without a leader.
"""
