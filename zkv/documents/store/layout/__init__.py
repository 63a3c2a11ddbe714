"""Says which rows hold a collection, and how documents and outcomes are encoded in them.

Begin with `keys` for the rows and `requests` for what the store asks of zkv. `collection` is the catalogue's record of
a collection, `stored_documents` and `large_values` are the values of documents, and `sessions` has the outcomes of
retryable writes.
"""
