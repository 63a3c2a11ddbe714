"""Injects faults into a cluster of real processes under load, and checks the history (`zkv chaos`).

Begin with `run.py`. It starts the cluster and the load processes (`load.py`, `gateway_load.py`), and injects one fault
of `faults.py` at a time. After each fault, the cluster must become healthy again. At the end, `verdict.py` judges the
recorded histories with `zkv.testing.checkers`.

Links are cut by Linux network namespaces (`namespaces.py`), or else by TCP proxies (`zkv.testing.links`).
"""
