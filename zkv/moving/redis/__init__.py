"""Imports from Redis, Valkey and RDB files, and the export to such a file.

Begin with `server_move`, which imports from a live server, or `file_move`, which imports a file. Both pass keys through
`copier` to `target`, which writes them with the code of the Redis gateway. `source` reads a server, and `changed_keys`
follows its changes. `stored_keys` reads whole keys from zkv, for the export and for `comparison`.
"""
