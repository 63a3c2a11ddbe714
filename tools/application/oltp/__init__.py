"""Measures transactions that read and then write. See `python -m tools.application.oltp --help`."""
