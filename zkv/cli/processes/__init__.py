"""The commands that start nodes, coordinators and gateways, and that make their keys. `up.py` starts all of them."""
