"""Loads of Redis and MongoDB clients that use several gateways at once, and check the replies.

The simulator and `zkv chaos` run the same loads; each supplies its own `Driver` (`driver.py`) for the connections.
Begin with `load.py`, the base class: a load has clients that repeat steps, and a check after the last fault.
`redis_load.py` and `mongo_load.py` add the two protocols, and `kinds.py` lists all loads.
"""
