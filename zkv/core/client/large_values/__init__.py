"""Values that are too large for one row. They are stored as pieces, and the row holds a header that names them.

`uploads` writes pieces, and `reads` reads headers and pieces. `whole_writes` and `whole_reads` hide the pieces from
ordinary calls, and `transfers` runs them inside the router. `met_headers` finds the replies that need this. `files` has
the state of `client.open`, which holds only a few pieces in memory.
"""
