"""Holds what a client remembers between operations. All of it is a hint, so no result depends on its being current.

`collection_cache` has the collections that the catalogue has read, `plan_cache` the plans of queries, and
`recent_documents` the rows that a write can begin with. `eviction` bounds them. `catalogue.state` says who owns each.
"""
