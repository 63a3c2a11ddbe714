"""Locks and leases: rows that exist while their client renews them."""
