"""Compares the rate at which a worker drains the jobs of tenants with that of a worker of another release.

python -m tools.tenant_draining DIRECTORY [ROUNDS]      # the directory has that release's package `zkv`

Both workers use one cluster of this release, in alternating rounds. Each queue is filled before its worker starts.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from itertools import count
from pathlib import Path
from statistics import median

import zkv
from tools.criteria import Criteria
from zkv.testing import Cluster

_ROOT = Path(__file__).parents[1]
_JOBS = 4_000
_TENANTS = (1, 20, 200)
_WITHIN_S = 60
_MODULE = """
import os, zkv
app = zkv.AsyncApp(os.environ["APP"])
done = os.open("done", os.O_WRONLY | os.O_APPEND)
@app.task(name="job", per_tenant=True)
async def job() -> None: os.write(done, b".")
"""


def _fill(app: zkv.App, tenants: int) -> None:
    @app.task(name="job", per_tenant=True)
    def job() -> None: ...

    each = min(_JOBS // tenants, 200)
    for number in range(_JOBS // each):
        app.tenants.create(number % tenants)
        with app.tenant(number % tenants):
            app.transact(lambda txn: [job.within(txn).enqueue() for _ in range(each)])


def _rate(code: Path, app: str, address: str) -> float:
    """Return the jobs a second, from the first job of the worker to its last."""
    with tempfile.TemporaryDirectory(prefix="zkv-draining-") as directory:
        Path(directory, "jobs.py").write_text(_MODULE)
        (done := Path(directory, "done")).touch()
        env = os.environ | {"APP": app, "ZKV_ADDRESS": address, "PYTHONPATH": str(code)}
        command = [sys.executable, "-m", "zkv", "worker", "jobs"]
        with subprocess.Popen(
            command, cwd=directory, env=env, stderr=subprocess.DEVNULL, start_new_session=True
        ) as one:
            try:
                first_s = _time_of(done, 1)
                return _JOBS / (_time_of(done, _JOBS) - first_s)
            finally:
                os.killpg(one.pid, signal.SIGKILL)


def _time_of(done: Path, jobs: int) -> float:
    end_s = time.monotonic() + _WITHIN_S
    while done.stat().st_size < jobs:
        if time.monotonic() > end_s:
            sys.exit(f"the worker has run only {done.stat().st_size} of {jobs} jobs in {_WITHIN_S} s")
        time.sleep(0.005)
    return time.monotonic()


def main(other: Path, rounds: int = 3) -> int:
    """Print the rates of each round, and each criterion. Returns 0 if all criteria hold."""
    if not (other / "zkv" / "__init__.py").exists():
        sys.exit(f"{other} has no package zkv")
    criteria, numbers = Criteria(), count()
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=60) as client:
        for tenants in _TENANTS:
            ratios = []
            for turn in range(rounds):
                rates = {}
                for code in (other, _ROOT) if turn % 2 else (_ROOT, other):
                    _fill(app := client.app(f"app{next(numbers)}"), tenants)
                    rates[code] = _rate(code, app.name, cluster.address)
                criteria.log(f"{tenants} tenants: {rates[_ROOT]:,.0f} jobs a second, and the other {rates[other]:,.0f}")
                ratios.append(rates[_ROOT] / rates[other])
            criteria.at_least(f"the rate with {tenants} tenants over that of the other release", median(ratios), 0.9)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve(), *map(int, sys.argv[2:3])))
