"""`zkv import` and `zkv export`, for files and other databases. Begin with `import_rows.py`, which picks the source."""
