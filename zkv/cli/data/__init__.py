"""The commands that read and write rows. `rows.py` has the simple ones, such as `zkv put` and `zkv scan`."""
