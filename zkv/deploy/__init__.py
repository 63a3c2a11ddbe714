"""Sets up a secured cluster on several hosts under systemd.

`zkv init` runs on the operator's machine: `cluster_directory` writes a `bundle` for each host. `zkv install` runs on a
host: `plan` decides which files it needs and refuses unsafe changes, and `installation` writes and starts them.
"""
