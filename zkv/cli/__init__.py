"""The `zkv` command. Begin with `main.py`, which lists all subcommands and imports only the one that runs.

The subpackages have the commands by subject. The other modules have what commands share: `options.py` the common
options and the client for `--address`, `render.py` the tables and JSON of the output.
"""
