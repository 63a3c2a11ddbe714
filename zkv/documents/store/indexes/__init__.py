"""Defines what an index is: its options in `specs`, and the entries of a document in `entries`.

Text, geospatial and wildcard indexes each implement `kind`. The folder `index_builds` creates and drops indexes.
"""
