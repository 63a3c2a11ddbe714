"""Has the operations that are more than one query or write: pipelines, counts, administration and restores.

Each module is one subject, and `document_store` calls it. `housekeeping` does the work that no command asks for.
"""
