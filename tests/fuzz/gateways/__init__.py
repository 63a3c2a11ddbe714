"""Damaged requests for the three protocols of a gateway process."""
