"""Validates documents against a `$jsonSchema`, with MongoDB's BSON types.

Begin with `compiler`, which makes one rule for each keyword of a schema. The keywords are in `values`, `arrays` and
`objects`. A rule returns None for a valid value, and otherwise the description that MongoDB puts into its error.
"""

from zkv.documents.query.json_schema.compiler import compile_schema

__all__ = ["compile_schema"]
