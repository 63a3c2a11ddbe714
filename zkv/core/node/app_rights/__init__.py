"""Confines a user with a right such as `documents.shop.*` to the rows of these databases (rule 79).

Begin with `app_access`, which decides. `request_needs` and `row_needs` say which rights a request needs, by its keys
and values. The key of a collection's row has only an id. `owner_leases` learns the database of that id from
`owner_service` at the leader of the catalogue's shard, which looks it up in a `catalogue_index`. That leader also
applies `single_listings`. Its answer also says from which time on the kept changes belong to that database. That time
is provable, because each rename between databases writes the row of its departure.

The right to read one tenant takes the same way: `tenant_needs` leaves out the rows that it permits (rule 123).
"""
