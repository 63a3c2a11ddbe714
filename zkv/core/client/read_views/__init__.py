"""The client's side of consistent snapshots, which `client.snapshot` and backups use (rule 35).

`read_views` takes a snapshot: it pauses the writes of all shards at once, so that their leaders keep read views of the
same moment. It then renews the snapshot and fetches its pages. `reading` decides which page an iterator requests next.
The requests themselves are in `transactions.snapshot_requests`. `spares` lets a backup read from followers too.
`ranges` reads some ranges of one table.
"""
