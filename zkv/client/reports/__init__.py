"""Runs reports in SQL with DuckDB, on a copy of collections in the caller's process."""
