"""Runs of a standby: `promotions` amid kills, with `load` and `checker`, and `timing`."""
