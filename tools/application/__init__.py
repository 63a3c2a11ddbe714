"""Compares zkv with PostgreSQL and MongoDB on the work of an application. See `python -m tools.application --help`."""
