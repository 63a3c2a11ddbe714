"""The shipped Redis and MongoDB gateways in a simulated cluster, with the loads of `zkv.lab.loads`."""
