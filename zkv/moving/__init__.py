"""Imports the data of another database server while it is in use: `zkv import --from`, and RDB files.

Begin with `move`, which defines the steps of every import: check, copy, follow the changes, and verify. The packages
`redis` and `mongo` implement those steps, and `sources` chooses one by the URI. `saved_state` stores the progress in
the cluster, so that an interrupted import can continue.
"""
