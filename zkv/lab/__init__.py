"""The tools that test and measure zkv. They are installed with it, because their commands are public.

The store does not depend on them: only `zkv.cli` imports this package.

- `sim` runs whole clusters in one process, with faults that a seed determines. Begin with `sim/run.py`.
- `chaos` injects faults into real processes.
- `loads` has the Redis and MongoDB clients that both of them run. `zkv.testing.checkers` judges their histories.
- `bench` measures throughput and latency, also beside Redis and etcd.
- `tour` demonstrates a cluster under load, with plots.
- `course` tests the servers that a student writes for the course.
"""
