"""Spreads a collection over several shards, and reports how its documents are distributed.

There are two mechanisms. A sharded collection has 16 buckets from its start, chosen by a hash of its shard key. A
cut divides one bucket among several shards by ranges of keys, after the bucket has got a root. Begin with
`cut_requests`. `shard_collection_command` is the command `shardCollection`, which chooses between the two, and
`distribution` counts the documents in each shard.
"""
