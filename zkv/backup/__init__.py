"""Backups: their file format, and how tables, rows and users are read and restored."""
