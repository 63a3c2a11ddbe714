"""Transactions and snapshots. The rules are in `zkv.core.client.transactions`."""
