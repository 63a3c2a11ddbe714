"""What a node or coordinator keeps on disk: a log of Raft entries, and an engine with the rows.

A write is durable once it is in the `log`, which all replicas of a process share. Applied rows go through the
`memtable` into an `engine` (`rocks`, `sqlite` or `memory`), which is flushed only now and then. After a crash,
`recovery` reads the log, and the entries that the engine lacks are applied again. `data_dir` owns the directory, and
`disk_reserve` decides when a disk is full. Begin with `log` and `engine`; `zkv.server.store` combines them.
"""
