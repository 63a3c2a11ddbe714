"""Measures the throughput and latency of a cluster (`zkv bench`).

Begin with `load.py`. It fills a table, and runs the measurement of a plan (`plan.py`) in load processes
(`load_worker.py`). These send the requests of `workloads.py` through `loops.py` or `clients.py`, and count the
latencies in `recorder.py`.

`ceiling.py` measures bare pyzmq as an upper bound, `goals.py` compares results with the project's goals, and `peers`
compares zkv with Redis and etcd. All of them start processes by `worker.py`, and alternate by `rounds.py`.
"""
