"""The replicated part of transactions over several shards: prepared writes, their locks, and commit records.

`records` explains the protocol and defines what is stored; begin there. `locks` keeps the records of one shard in
memory, each as a `prepared_part`, and finds conflicts. `resolution` decides what has become of a transaction.
"""
