"""Keeps a copy of collections right, for reports in SQL (docs/internals/rules/reports.md).

A source hands out batches of stored documents, and says when the copy shows one moment. It knows nothing of the copy
itself. Begin with `batches`, which has the interface.
"""
