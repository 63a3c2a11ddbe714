"""Promises of a leader that delay writes: grants for read caches, and reservations for transactions.

A grant lets a client, the holder, serve a key from its cache while its `lease` lasts. A write to that key waits until
the holder releases it or the lease ends (rule 58). A reservation keeps other writes off the keys of a repeated
transaction for a short time (rule 74). Begin with `grant_service`, which handles the requests. `shard_grants` decides
which writes wait, and `shard_reservations` which transaction is next.
"""
