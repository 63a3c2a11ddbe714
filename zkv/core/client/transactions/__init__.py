"""Optimistic transactions, and what is built on their conditions: waits for a change, leases and snapshots.

Begin with `transaction`, which buffers the writes and turns each read into a condition. `commits` sends one atomic
batch to each shard (`parts`), in two phases if there are several. `part_plan` and `large_commits` handle transactions
that are too large for that, and `validation` those without writes. `size_limit` refuses the largest ones.

After a conflict, `retry_rules` decides when to try again, and `reserved_attempt` reserves the rows of the last attempt,
so that the next one gets through (`reservation`).
"""
