"""Compares the speed of zkv with that of Redis and etcd on the same machine.

For `zkv bench peers`, begin with `stores.py`, which starts the stores; `result.py` measures them in rounds. For `zkv
bench ratios`, begin with `rows.py`, which lists the load of each row of its table; `ratios.py` measures them. A round
measures each store once, so that a change in the machine's speed affects all stores alike.
"""
