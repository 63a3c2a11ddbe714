"""Connections: their state, and the commands that use it."""
