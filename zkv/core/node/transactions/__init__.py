"""Ends transactions over several shards, also those whose client has failed.

One shard of a transaction, its commit shard, decides the outcome; the others are participants that hold locks.
`transaction_resolver` carries the outcome from the commit shard to the participants; begin there. It sends messages by
`status_sender` and proposes entries by `resolutions`. `locked_reads` has the reads that wait for an outcome.
"""
