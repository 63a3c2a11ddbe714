"""Each benchmark of `tools/growth` runs at a small size, and meets its targets except those of speed and memory."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.differential import real_servers
from zkv.lab.bench.peers.zkv_builds import is_compiled

ROOT = Path(__file__).parents[2]
# For each benchmark: its arguments, and the targets that mean nothing at this size or on a busy machine.
SMALL = {
    "backup": ("--rows 5000", ""),
    "block_chaos": ("--mb 20 --seeds 1", ""),
    "block_costs": ("--mb 10", ""),
    "hit_rate": ("redis-server --keys 10000", ""),
    "invoicing": ("DIRECTORY --kills 6 --invoices 40", ""),
    "large_collections": ("--elements 10000 --commands 20", "."),
    "large_transaction": ("--puts 5000", r"\d m?s\b"),
    "large_value": ("--mib 8", r"\d ms\b"),
    "life": ("DIRECTORY --rows 20000 --scale 0.05", ""),
    "many_tenants": ("rest memory --tenants 100 --after 0 --seconds 1", " over "),
    "memory": ("--minutes 0.1", "growth"),
    "migration": ("--documents 5000", ""),
    "million_documents": ("mongod . --documents 2500 --baseline 1250", " over "),
    "pipelines": ("--mb 5", ""),
    "quota": ("--quota-mb 20 --written-mb 40", "size"),
    "redis_import": ("redis-server --keys 10000", ""),
    "reports": ("--documents 8000", ""),
    "rolling_upgrade": ("--mb 20 --missed-mb 2", ""),
    "shop": ("DIRECTORY --rounds 5 --round-s 4 --orders 40", "growth"),
    "tenant_expiry": ("--tenants 50 --idle 2", "growth"),
    "tenant_migration": ("--tenants 200", "CPU time"),
    "tenant_spread": ("--nodes 6 --haste 8", "busiest|last change"),
    "ttl_keys": ("--keys 20000", "rate of writes|memory|before their expiry"),
}


def test_each_benchmark_has_a_small_size() -> None:
    assert {path.stem for path in (ROOT / "tools/growth").glob("*.py") if "def main(" in path.read_text()} == set(SMALL)


@pytest.mark.release
@pytest.mark.cluster
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.parametrize("name", SMALL)
def test_benchmark_runs(name: str, tmp_path: Path) -> None:
    words, ignored = SMALL[name]
    if "--haste" in words and is_compiled():
        pytest.skip("needs the interpreted build")
    first, *others = words.split()
    if first in real_servers.VARIABLES:
        first = real_servers.find(first) or pytest.skip(real_servers.missing(first))
    command = [sys.executable, "-m", f"tools.growth.{name}", tmp_path if first == "DIRECTORY" else first, *others]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    missed = re.findall(r"MISSED +(.*)", done.stdout)
    assert "Traceback" not in done.stderr, done.stderr
    relevant = [target for target in missed if not (ignored and re.search(ignored, target))]
    assert relevant == [], done.stdout + done.stderr
    assert done.returncode == bool(missed), done.stdout + done.stderr
