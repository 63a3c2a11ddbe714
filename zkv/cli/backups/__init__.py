"""The commands `zkv backup`, `zkv restore` and `zkv backups`, each in the module of that name.

They only read options and print progress; `zkv.backup` does the work. `backup_points` has `zkv backups follow` and the
handling of points in time, and `backup_options` has the shared options.
"""
