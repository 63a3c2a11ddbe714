"""The state that the coordinator group replicates: the shard map, the plans in progress and the settings.

`state` defines that state and the `MapCommand` that changes it; begin there. The leader collects the changes for the
next command in a `changeset`. `replace_plan`, `split_plan` and `merge_plan` define the plans and their next steps.
`indexed_map` adds indexes, so that a decision need not visit all shards.
"""
