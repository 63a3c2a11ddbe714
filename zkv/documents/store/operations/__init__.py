"""The operations that are more than one query or write: pipelines, counts, administration and restores.

Each module is one subject, so begin with the method in `document_store` that calls it. A pipeline passes through
`view_reads`, `pipeline_collation` and `aggregates`, and uses `foreign_collections` for `$lookup` and `out_and_merge`
for its output. `upkeep_duties` lists the background work that no command asks for.
"""
