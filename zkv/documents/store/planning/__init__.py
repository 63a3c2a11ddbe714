"""Chooses how a query reads its documents: by `_id`, through an index, or by a scan.

Begin with `candidate_plans`, which lists the candidates, each a `plan.Plan`. There are no statistics. If there are
several candidates, `plan_comparison` measures them with `probes` while the query runs. `index_ranges` says which
entries of an ordinary index a filter needs, and `special_indexes` asks the same of text, geospatial and wildcard
indexes.
"""
