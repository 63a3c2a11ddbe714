"""Loads of Redis and MongoDB clients on several gateways, with their checks. The simulator and `zkv chaos` run them."""
