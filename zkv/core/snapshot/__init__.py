"""Raft snapshots: they send a shard's whole state to a replica that the log cannot catch up.

`sender` cuts the rows (`row_stream`) into chunks, within the `rate_limit` of its node; begin there. `receiver` checks
the chunks and writes them into a new space. `resume` continues a broken stream without sending equal rows again.
`zkv.core.multiraft.snapshots` runs the streams. The snapshots that clients read are in `zkv.core.node.read_views`.
"""
