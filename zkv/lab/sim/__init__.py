"""The deterministic simulator: a whole cluster in one process, on a simulated clock, network and disk.

A seed and a plan (`plan.py`) determine a run completely. Begin with `run.py`: it starts a cluster, injects faults under
load, waits for the recovery, and checks what the clients have seen. `search.py` runs many seeds, and `shrink.py`
reduces a failing run.

- `environment` simulates time, networks and disks, and `processes` runs the product's core on them.
- `faults` draws and injects faults, and `checkers` checks the state of the servers.
- `workload.py` is the load of a client. It adds the loads of single features, such as `transfers.py` and `queues.py`.
- `gateways` adds Redis and MongoDB gateways. `crossed` is a second kind of run, in which features share tables.
- `capacity` and `balance.py` are separate simulations of the coordinator in large clusters.
"""
