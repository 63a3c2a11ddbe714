"""Chooses how a query reads its documents.

Begin with `plans`, which lists the candidates, each a `plan`. If there are several, `contest` measures them with
`probes`. `index_ranges` says which entries of an ordinary index a filter needs, and `kinds` asks the same of text,
geospatial and wildcard indexes.
"""
