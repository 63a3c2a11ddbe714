"""The invoicing service of `examples/` works under kills: `python -m tools.growth.invoicing DIRECTORY`.

In each round, new tenants sign up, and they and the earlier ones issue invoices. One process is killed meanwhile.
All tenants use the same ids. No total may miss an acknowledged invoice. After the round, each tenant must have just its
own invoices, with numbers that have no gap, and one mail for each.
"""

from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice
from pathlib import Path
from typing import Annotated

import zkv
from tests.cluster.waits import wait_until
from tests.examples.running_invoicing import CENTS, SOURCE, Invoicing
from tools.harness import Bench, benchmark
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


@benchmark
def measure(
    bench: Bench,
    directory: Path,
    kills: Annotated[int, "one in each round"] = 60,
    invoices: Annotated[int, "in each round"] = 100,
) -> None:
    """Run the rounds, and check all tenants again."""
    directory.mkdir(parents=True, exist_ok=True)
    service = bench.enter(Invoicing.with_cluster(directory.resolve(), SOURCE))
    client = bench.enter(zkv.connect(service.address, timeout_s=60))
    rounds, app = Rounds(service, client, invoices), client.app("invoicing")
    for number, victim in enumerate(islice(cycle(_VICTIMS), kills)):
        rounds.run(number, victim)
        bench.log(f"round {number + 1}, killed {victim}")
    wait_until(lambda: not list(app.jobs(all_tenants=True)), "no job remains", within_s=_WAIT_S)
    for tenant, ids in rounds.issued.items():
        service.check(client, tenant, ids)
    bench.log(f"{kills * invoices:,} invoices; repeated requests: {dict(Counter(service.failures))}")
    bench.holds(
        f"just the {len(rounds.issued)} tenants that signed up exist", list(app.tenants) == sorted(rounds.issued)
    )
