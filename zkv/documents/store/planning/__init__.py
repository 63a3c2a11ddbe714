"""Chooses how a query reads its documents.

Begin with `plans`, which compares the candidates and returns a `plan`. `index_ranges` says which entries of an ordinary
index a filter needs, and `kinds` asks the same of text, geospatial and wildcard indexes.
"""
