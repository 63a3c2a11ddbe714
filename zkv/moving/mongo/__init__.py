"""Imports the collections of a MongoDB server into zkv, and follows its change stream.

Begin with `mongo_move`, which copies documents and applies changes. It reads through the interface in `source`, which
`pymongo_source` implements, and writes through `target`. `copies` keeps the definitions and progress of the imported
collections, `unsupported_features` finds what zkv refuses, and `comparison` implements `--verify`.
"""
