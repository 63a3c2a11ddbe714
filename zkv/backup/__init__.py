"""Backups: saving a snapshot of a cluster to a file, and restoring it. The commands are in `zkv.cli.backups`.

A backup is a header that describes the tables, followed by pieces with their rows. `format` defines that file; begin
there. `saving` reads the rows from a snapshot. `restoring` checks a backup and writes it to a cluster, with `obstacles`
for the checks and `row_writer` for the writes. `restorable` decides which backup a restore takes, and whether it can.

A location is a directory or a prefix in S3 that holds backups. `locations` combines its storage (`stores`, `s3`) with
`encryption`. `names` says how backups are named there, and `retention` deletes the old ones. The package `points` adds
continuous backups, which can be restored to a point in time. The package `owners` keeps clusters apart.
"""
