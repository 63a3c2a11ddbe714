"""The invoicing service of `examples/` works under kills: `python -m tools.growth.invoicing DIRECTORY`.

In each round, new tenants sign up, and they and the earlier ones issue invoices. One process is killed meanwhile.
All tenants use the same ids. No total may miss an acknowledged invoice. After the round, each tenant must have just its
own invoices, with numbers that have no gap, and one mail for each.
"""

import argparse
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice
from pathlib import Path

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_invoicing import CENTS, SOURCE, Invoicing
from tools.criteria import report
from zkv.local.health import unhealthy_reason

_VICTIMS = ("node1", "web", "worker", "node2", "runner", "node3")
_CALLERS = 8
_INVOICES_IN_A_ROW = 5  # of one tenant, so that its callers compete for the next number
_WAIT_S = 300


class Rounds:
    """Issues invoices, and remembers the ids that were acknowledged for each tenant."""

    def __init__(self, service: Invoicing, client: zkv.Client, invoices: int) -> None:
        self.issued: dict[str, list[int]] = defaultdict(list)
        self._service, self._client, self._invoices = service, client, invoices

    def run(self, number: int, victim: str) -> None:
        """Run a round. Half of its tenants are new. Raises AssertionError for a wrong result."""
        wait_until(lambda: not unhealthy_reason(self._client, lag_max=1_000), "a healthy cluster", within_s=_WAIT_S)
        rows = [at // _INVOICES_IN_A_ROW for at in range(self._invoices)]
        tenants = [f"new-{number}-{row}" if row % 2 else f"old-{row}" for row in rows]
        ids = [number * _INVOICES_IN_A_ROW + at % _INVOICES_IN_A_ROW for at in range(self._invoices)]
        with ThreadPoolExecutor(_CALLERS) as callers:
            for count, _ in enumerate(callers.map(self._issue, tenants, ids)):
                if count == self._invoices // 4:
                    self._service.kill(victim)
        if victim.startswith("node"):
            self._service.up("start", victim)
        for tenant in set(tenants):
            self._service.check(self._client, tenant, self.issued[tenant])

    def _issue(self, tenant: str, id: int) -> None:
        self._service.sign_up(tenant)
        self._service.issue(tenant, id)
        self.issued[tenant].append(id)
        acknowledged = len(self.issued[tenant])
        assert self._service.ask(tenant, "GET", "/total") >= acknowledged * CENTS, "the total is stale"


def main() -> int:
    """Run the rounds, and check all tenants again. The exit code says whether all targets are met."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=lambda text: Path(text).resolve())
    parser.add_argument("--kills", type=int, default=60, help="one in each round")
    parser.add_argument("--invoices", type=int, default=100, help="in each round")
    options = parser.parse_args()
    options.directory.mkdir(parents=True, exist_ok=True)
    with (
        Invoicing.with_cluster(options.directory, SOURCE) as service,
        zkv.connect(service.address, timeout_s=60) as client,
    ):
        rounds, app = Rounds(service, client, options.invoices), client.app("invoicing")
        for number, victim in enumerate(islice(cycle(_VICTIMS), options.kills)):
            rounds.run(number, victim)
            print(f"round {number + 1}, killed {victim}", flush=True)
        wait_until(lambda: not list(app.jobs(all_tenants=True)), "no job remains", within_s=_WAIT_S)
        for tenant, ids in rounds.issued.items():
            service.check(client, tenant, ids)
        has_all = list(app.tenants) == sorted(rounds.issued)
    print(f"{options.kills * options.invoices:,} invoices; repeated requests: {dict(Counter(service.failures))}")
    return report({f"just the {len(rounds.issued)} tenants that signed up exist": has_all})


if __name__ == "__main__":
    sys.exit(main())
