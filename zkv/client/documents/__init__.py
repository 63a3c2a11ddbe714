"""Collections of dicts, which use the document store without a gateway. `zkv.client.models` adds typed ones."""
