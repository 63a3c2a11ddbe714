"""The CPU time of 20 queries of Django's ORM: `python -m tools.django_queries MONGOD`.

Each query runs on 5,000 books with 20,000 reviews and on a tenth of that, on zkv and on mongod, with equal results. zkv
has one node, and the time of the gateway and the node counts. This needs `pip install django-mongodb-backend`.
"""

import argparse
import os
import sys
from collections.abc import Callable, Sequence
from statistics import median

import django
from django.conf import settings
from django.db import connections

from tests.differential import real_servers
from tools.criteria import Criteria
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_RUNS = 3
_RATIO_MAX = 15


def set_up(own_uri: str, real_uri: str) -> None:
    """Give Django a large and a small database on each server."""
    uris = {"default": own_uri, "tenth": own_uri, "real": real_uri, "real_tenth": real_uri}
    settings.configure(
        DATABASES={name: {"ENGINE": "django_mongodb_backend", "HOST": uri, "NAME": name} for name, uri in uris.items()},
        INSTALLED_APPS=["tools.django_queries"],
        DEFAULT_AUTO_FIELD="django_mongodb_backend.fields.ObjectIdAutoField",
    )
    django.setup()


def measure(query: Callable[[], object], pids: Sequence[int]) -> tuple[object, float]:
    """Return the result of a query, and the median of the CPU milliseconds that it costs these processes."""
    times = []
    for _ in range(_RUNS):
        before = cpu_s_of(*pids)
        result = query()
        times.append(1_000 * (cpu_s_of(*pids) - before))
    return result, median(times)


def compare(criteria: Criteria, own_pids: Sequence[int], books: int) -> None:
    """Fill the databases, and run each query on all of them."""
    from tools.django_queries import site  # its models need the settings

    for database in connections:
        site.fill(database, books // 10 if "tenth" in database else books)
    admin = connections["real"].database.client.admin
    admin.command("fsync")  # so that the checkpoint of the load counts for no query
    real_pids = [admin.command("serverStatus")["pid"]]
    rows, different = [], []
    for name in site.queries("default"):
        results, times = {}, {}
        for database in connections:
            pids = real_pids if "real" in database else own_pids
            results[database], times[database] = measure(site.queries(database)[name], pids)
        if (results["default"], results["tenth"]) != (results["real"], results["real_tenth"]):
            different.append(name)
        rows.append((times["default"], times["tenth"], times["real"]))
        _report(criteria, name, *rows[-1])
    _report(criteria, "all queries", *[sum(column) for column in zip(*rows, strict=True)])
    criteria.none("results that are not mongod's", different)


def _report(criteria: Criteria, name: str, own_ms: float, tenth_ms: float, real_ms: float) -> None:
    criteria.log(f"{name}: {own_ms:,.1f} ms, with a tenth {tenth_ms:,.1f} ms, mongod {real_ms:,.1f} ms")
    criteria.at_most("over a tenth", own_ms / tenth_ms, _RATIO_MAX)
    criteria.at_most("over mongod", own_ms / real_ms, _RATIO_MAX)


def main() -> int:
    """Measure each query. Returns 0 if all criteria hold."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("mongod", help="the path of the program")
    parser.add_argument("--books", type=int, default=5_000)
    options = parser.parse_args()
    os.environ[real_servers.VARIABLES["mongod"]] = options.mongod
    criteria = Criteria()
    with real_servers.mongod() as port, Cluster(nodes=1, gateways=1) as cluster:
        set_up(cluster.mongo_uri, f"mongodb://127.0.0.1:{port}/?directConnection=true")
        compare(criteria, [cluster.pid("gateway1"), cluster.pid("node1")], options.books)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
