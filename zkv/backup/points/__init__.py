"""Continuous backups, which can be restored to a point in time (rule 70).

A point is a snapshot of all tables. The first point is saved as a full backup. Each later point is saved as a segment:
a file with the rows that have changed since the previous point. The segments of a full backup form its log.

Begin with `timeline`, which defines the names of segments and chooses the point for a time, and `segment`, their
format. To save, `follower` runs the loop, `recording` takes each point, `chain_watch` notices lost files, and
`chain_scrubber` damaged ones.
To restore, `stored` opens a point as an Archive, `merging` combines its segments, and `ages` computes the TTLs.
"""
