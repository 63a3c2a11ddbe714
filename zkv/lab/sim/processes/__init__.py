"""Simulated nodes, coordinators and clients. They run the product's core on the simulated environment.

Begin with `process.py`, the event loop that `node.py`, `coordinator.py` and `client.py` share. `cluster.py` creates the
servers of a run. `twin.py` and `differences.py` check that a node's shortcuts have the same result as its general path.
"""
