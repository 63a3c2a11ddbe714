"""Defines what an index is: which options it can have, and which entries a document has in it.

Begin with `entries`, which computes the entries of a document. `specs` checks the definitions that `createIndexes`
gets, and `option_changes` those of `collMod`. The special indexes `text`, `geo` and `wildcard` each provide a
`kind.Kind`, and `kinds` lists them. `unique_keys` enforces unique indexes. The folder `index_builds` creates and drops
indexes, and `planning` chooses one for a query.
"""
