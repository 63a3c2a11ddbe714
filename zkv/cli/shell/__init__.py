"""`zkv shell`, which runs the other commands on one connection. `shell.py` has its loop."""
