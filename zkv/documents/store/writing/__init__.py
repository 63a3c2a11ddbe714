"""Inserts, changes and deletes documents together with their index entries.

Begin with `insert` or `statements`. `effects` decides what becomes of a document, `changes` turns that into operations
on rows, and `commits` sends them and repeats after a conflict.
"""
