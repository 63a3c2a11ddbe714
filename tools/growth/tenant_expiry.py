"""10,000 tenants with a TTL index, a worker and no gateway: `python -m tools.growth.tenant_expiry`. Linux only.

Each tenant has a document that expires in a year. The run compares the CPU time of the node and the worker at rest,
with one tenant and with all. Then some tenants get a document that expires soon, and must lose it within a minute.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import UTC, datetime
from importlib import import_module
from types import ModuleType

from tools.criteria import Criteria
from tools.growth.usage import total_cpu_s
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster
from zkv.worker.upkeep import ROUND_S

_APP = "tools.growth.tenant_expiry_app"
_THREADS = 8
_GROWTH_MAX = 1.2
_LATE_S_MAX = 60
_YEAR_S = 365 * 86_400
_WRITE_S = 0.01  # the time that is planned for writing one document


def _write(module: ModuleType, names: Sequence[int], draft: str, expires_s: float) -> None:
    def write(name: int) -> None:
        module.app.tenants.create(name)
        with module.app.tenant(name):
            module.drafts.insert_one({"_id": draft, "expires": datetime.fromtimestamp(expires_s, UTC)})

    with ThreadPoolExecutor(_THREADS) as pool:
        list(pool.map(write, names))


def _drafts(module: ModuleType, name: int) -> list[str]:
    """List the stored drafts. The app's own handle would hide the expired ones."""
    return sorted(module.app.client.documents(f"{module.app.name}:{name}").drafts.distinct("_id"))


def _idle_ms(cluster: Cluster, worker: int, idle_s: float) -> float:
    """Return the milliseconds of CPU time in an idle second."""
    time.sleep(2.5 * ROUND_S)  # the worker finds the tenants, and the work of their creation
    before = total_cpu_s(cluster) + cpu_s_of(worker)
    time.sleep(idle_s)
    return 1_000 * (total_cpu_s(cluster) + cpu_s_of(worker) - before) / idle_s


def _late_s(module: ModuleType, names: Sequence[int]) -> float:
    """Let a document of each of these tenants expire at one moment, and return how long the last one stays."""
    expires_s = time.time() + _WRITE_S * len(names)
    _write(module, names, "soon", expires_s)
    expires_s = max(expires_s, time.time())
    last_seen_s = expires_s
    for name in names:
        while "soon" in _drafts(module, name) and last_seen_s - expires_s <= 2 * _LATE_S_MAX:
            time.sleep(0.5)
            last_seen_s = max(last_seen_s, time.time())
    return last_seen_s - expires_s


def main() -> int:
    """Run the measurement. The exit code is 1 if a target is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tenants", type=int, default=10_000)
    parser.add_argument("--expiring", type=int, default=1_000, help="tenants whose documents expire at one moment")
    parser.add_argument("--idle", type=float, default=6 * ROUND_S, help="seconds of each measurement at rest")
    options = parser.parse_args()
    criteria, names = Criteria(), range(options.tenants)
    expiring = names[:: max(1, options.tenants // options.expiring)]
    with Cluster(nodes=1) as cluster, ExitStack() as stack:
        os.environ["ZKV_ADDRESS"] = cluster.address
        module = import_module(_APP)
        stack.enter_context(module.app.client)
        _write(module, names[:1], "late", time.time() + _YEAR_S)
        worker = stack.enter_context(subprocess.Popen([sys.executable, "-m", "zkv", "worker", _APP]))
        stack.callback(worker.terminate)
        one = _idle_ms(cluster, worker.pid, options.idle)
        _write(module, names[1:], "late", time.time() + _YEAR_S)
        many = _idle_ms(cluster, worker.pid, options.idle)
        criteria.log(f"an idle second: {one:.2f} ms of CPU time with one tenant, {many:.2f} ms with {len(names)}")
        criteria.at_most("growth of the CPU time at rest", many / one, _GROWTH_MAX)
        late_s = _late_s(module, expiring)
        criteria.at_most(
            f"seconds until the expired documents of {len(expiring)} tenants are gone", late_s, _LATE_S_MAX
        )
        criteria.none("tenants with other drafts", [str(one) for one in expiring if _drafts(module, one) != ["late"]])
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
