"""Cuts a collection into several shards, and reports how its documents are distributed. Begin with `cuts`."""
