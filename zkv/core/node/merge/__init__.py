"""Merges a shard, the source, into its left neighbour, the target (rule 23).

`merge_driver` describes the steps and runs them; begin there. `merge_source` freezes the source and sends its rows.
`merge_target` copies them through the target's log and decides the outcome. `merge_peers` carries their messages.

A merge drops a session that the other shard may have evicted, because a partial record could let a write be applied
twice. That client then needs a new id.
"""
