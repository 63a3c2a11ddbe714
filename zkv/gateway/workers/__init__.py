"""The processes of `zkv gateway --workers`, which serve the same ports.

To the cluster, each worker is a gateway of its own. But clients expect one server behind one address, so the workers
ask each other for the state that only one of them has. `links` carries these questions, and `parent` starts them.
"""
