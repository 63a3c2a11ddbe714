"""Keyspace events: the setting of all gateways, and the changefeeds of the subscribers."""
