"""The document database: MongoDB's query language, and the storage of collections in a table of zkv.

`values` and `scalars` define how BSON values compare and calculate. On top of them, `query`, `expressions`, `updates`
and `aggregation` compile a client's request once into plain functions over documents. `collation`, `regex`, `text` and
`geo` serve special operators, `search` a search box, and `spilling` moves large intermediate results to disk. `store`
reads and writes the documents, for the MongoDB gateway and for the Python client, whose methods are in `methods`.

Nothing here talks to the network. All evaluation reports its time and memory to the `meter`, whose terms (tick, Hold)
occur everywhere. Read `meter` first, and then `query/filter.py` or `store/document_store.py`.
"""
