"""Each benchmark runs at a small size, and meets its criteria except those of speed and memory."""

import shutil
import sys
from pathlib import Path

import pytest

from tests.bench.benchmarks import BENCHMARKS, figures_of
from zkv.lab.bench.peers.zkv_builds import is_compiled

# For each benchmark: its arguments, and the criteria that mean nothing at this size or on a busy machine.
SMALL = {
    "application.helpdesk": ("--stores zkv,no-copies --shrink 50 --requests 200 --rounds 1 --seconds 0.1", ""),
    "application.helpdesk.unsuited": ("--tenants 5 --large 200 --own 50 --rounds 1 --seconds 0 --shards 1 2", ""),
    "application.pages": ("--stores zkv --invoices 200 --rounds 1", ""),
    "application.reports": ("--stores zkv --large 500 --small-tenants 4 --rounds 1 --shards 1 2", ""),
    "bulk_rows": ("--rows 2000 --rounds 1", ""),
    "command_start": ("--rounds 1", "over the import"),
    "followed_shard": ("--rounds 1 --seconds 0.1", ""),
    "growth.block_chaos": ("--mb 20 --seeds 1", ""),
    "growth.hit_rate": ("--keys 10000", ""),
    "growth.invoicing": ("DIRECTORY --kills 6 --invoices 40", ""),
    "growth.large_collections": ("--elements 10000 --commands 20", "large over small"),
    "growth.large_transaction": ("--puts 5000", "percentile"),
    "growth.large_value": ("--mib 8", "percentile"),
    "growth.life": ("DIRECTORY --rows 20000 --scale 0.05", ""),
    "growth.many_tenants": ("rest watched expiry memory --tenants 100 --after 0 --seconds 1", " over "),
    "growth.memory": ("--minutes 0.1", "growth"),
    "growth.migration": ("--tenants 200", "CPU time"),
    "growth.million_documents": ("--documents 2500 --baseline 1250", " over "),
    "growth.pipelines": ("--mb 5", ""),
    "growth.quota": ("--quota-mb 20 --written-mb 40", "size"),
    "growth.redis_import": ("--keys 10000", ""),
    "growth.reports": ("--documents 8000", ""),
    "growth.similar": ("--documents 100 --rounds 2", ""),
    "growth.restore_cpu": ("--rows 5000", ""),
    "growth.rolling_upgrade": ("--mb 20 --missed-mb 2 --coordinators 1 --pause-s 0.5", ""),
    "growth.shop": ("DIRECTORY --rounds 5 --round-s 4 --orders 40", "growth"),
    "growth.tenant_spread": ("--nodes 6 --haste 8", "busiest|last change"),
    "growth.ttl_keys": ("--keys 20000", "rate of writes|memory|before their expiry"),
    "tally_delays": ("--rows 50 --seconds 0.1 --rounds 1", ""),
}
PROGRAMS = {
    "growth.hit_rate": "redis-server",
    "growth.redis_import": "redis-server",
    "growth.million_documents": "mongod",
}
WITH_OWN_TESTS = {"application", "application.oltp", "costs", "scaling", "search_quality", "survey"}
WITH_OWN_TESTS |= {"standby.promotions", "standby.timing"}


def test_each_benchmark_has_a_small_size() -> None:
    assert {name.removeprefix("tools.") for name in BENCHMARKS} == {*SMALL, *WITH_OWN_TESTS}


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.parametrize(
    ("name", "case"), [*SMALL.items(), ("growth.reports", ("--tenants 20", ""))], ids=[*SMALL, "tenants"]
)
def test_benchmark_runs(name: str, case: tuple[str, str], tmp_path: Path) -> None:
    words, ignored = case
    if "--haste" in words and is_compiled():
        pytest.skip("needs the interpreted build")
    if name in PROGRAMS and not shutil.which(PROGRAMS[name]):
        pytest.skip(f"needs {PROGRAMS[name]} on the PATH")
    figures_of(f"tools.{name} {words.replace('DIRECTORY', str(tmp_path))}", ignored)
