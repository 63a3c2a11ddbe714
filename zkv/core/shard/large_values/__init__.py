"""Values that are too large for one row. They are stored in pieces, and the row has only a header.

`messages` explains an upload and defines the header; begin there. `rows` has the keys of pieces, and `pieces` stores
and deletes them. `uploads` records which row names which upload. `piece_reads` has the request for a piece,
and `scans` skips pieces.
"""
