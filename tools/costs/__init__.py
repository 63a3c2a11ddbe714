"""Counts the bytecodes that each process runs for a request. See `python -m tools.costs --help`."""
