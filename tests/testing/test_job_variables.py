"""In a user's run of pytest, a job sees the context variables of all imports, as in a worker, but none of a test."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

APP = """
import decimal
from contextvars import ContextVar
import zkv

app, tenant = zkv.App("shop"), ContextVar("tenant", default="nobody")

@app.task
def seen() -> tuple[str, int]:
    return tenant.get(), decimal.getcontext().prec

tenant.set("module")
decimal.getcontext().prec = 50
"""
TEST = """
import decimal
import pytest
from shop import app, seen, tenant
from zkv.testing import run_jobs

@pytest.mark.parametrize("digits", [5, 6])
def test_job(zkv_client, digits):
    tenant.set("test")
    decimal.getcontext().prec = digits
    job = seen.enqueue()
    run_jobs(app)
    assert job.result() == ("module", 50)
"""


def test_job_sees_what_its_module_sets_below_the_last_task(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "test_shop.py").write_text(TEST)
    subprocess.run([sys.executable, "-m", "pytest", "test_shop.py"], cwd=tmp_path, check=True)
