"""`zkv backup`, `zkv restore` and `zkv backups`. They read options and print progress; `zkv.backup` does the work."""
