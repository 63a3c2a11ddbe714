"""`app.migrate()`, which makes the cluster match the code. See docs/guides/changing-an-app.md.

Begin with `run`. `declarations` has what the code says, and `zkv.documents.migrations` changes the documents.
"""
