"""Stores the definitions of MongoDB views, and resolves a view to a pipeline on a collection.

Begin with `definitions`, which creates, changes and drops views. `resolution` follows a view through other views to its
collection, and joins their pipelines. `in_form` applies a model to the results, and `operations.view_reads` runs the
query.
"""
