"""Maps names to collections and views, and decides what an operation may do with them.

Begin with `catalogue`, which finds, creates, renames and drops collections. `reads` reads their rows, and `tenancy`
ties them to tenants. `state` is the context of an operation. `access_rights` decides what an operation may open,
`name_rules` which names are valid, and `validators` which documents a collection accepts. `leases` shows that a client
still works on a long command, and `garbage` deletes the rows of dropped collections and indexes.
"""
