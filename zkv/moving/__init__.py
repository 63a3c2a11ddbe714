"""Imports the data of another database server while it is in use: `zkv import --from`."""
