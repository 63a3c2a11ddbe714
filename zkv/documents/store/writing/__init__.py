"""Inserts, changes and deletes documents together with their index entries.

Begin with `insert`, or with `statements` for updates and deletes. A statement goes to `by_id` if it names one `_id`, to
`all_matches` if it changes many documents, and else to `first_match`. All of them then take the same three steps:
`effects` decides what becomes of a document, `row_operations` turns that into conditional operations on rows, and
`commits` sends these as one atomic write and repeats the attempt after a conflict.
"""
