"""Sends large messages to other servers in pieces, so that heartbeats, votes and small writes do not wait for them.

`transfers.BulkTransfers` decides what is cut; begin there. `streams` cuts and joins them, and `window` limits
the bytes in flight. Like the network, this package can delay, reorder and lose messages, so no rule of safety needs it.
"""
