"""The process that `table.measure` starts in an empty directory. It writes the profiles to stdout, as JSON."""

import asyncio
import json
import os
import sys

from tools.costs.counter import BytecodeCounter
from tools.costs.machine import Machine


def main(seed: int) -> None:
    """Install the simulated machine, and run the cluster and its client on it."""
    counter = BytecodeCounter()
    machine = Machine(counter)
    machine.install(seed)

    from tools.costs.cluster import Cluster  # zkv must find the simulated clocks
    from tools.costs.rounds import run_loads

    cluster = Cluster(machine)

    def run_client() -> None:
        print(json.dumps(asyncio.new_event_loop().run_until_complete(run_loads(cluster, counter))), flush=True)
        os._exit(0)  # the other processes are in the middle of their waits

    machine.start("client", run_client)
    machine.run()
    sys.exit("a process of the cluster has ended")


if __name__ == "__main__":
    main(int(sys.argv[1]))
