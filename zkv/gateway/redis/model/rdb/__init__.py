"""RDB, the format of the snapshots of Redis and Valkey and of the payloads of DUMP.

Begin with `values`, which reads and writes one value, and `files`, which does so for a whole snapshot. They build on
`strings`, `packs` and `streams`. `contents` converts between their results and the collections of zkv.
"""
