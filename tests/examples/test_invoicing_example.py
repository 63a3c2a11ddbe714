"""The invoicing service of `examples/` passes its own tests and mypy, and the guide shows its code."""

import subprocess
import sys

import pytest

from tests.docs.pages import ROOT, blocks_of
from tests.examples.running_invoicing import SOURCE


@pytest.mark.parametrize("guide", ["tenants", "watching"])
def test_guide_shows_the_code_of_the_service(guide: str) -> None:
    shown = [block.code for block in blocks_of(ROOT / f"docs/guides/{guide}.md") if "invoicing" in block.note]
    assert shown
    assert [code for code in shown if code not in (SOURCE / "invoicing.py").read_text()] == []


@pytest.mark.cluster
@pytest.mark.release
def test_invoicing_passes_its_tests() -> None:
    pytest.importorskip("fastapi")
    subprocess.run([sys.executable, "-m", "pytest"], cwd=SOURCE, check=True)


@pytest.mark.release
def test_mypy_accepts_the_service() -> None:
    pytest.importorskip("fastapi")
    subprocess.run([sys.executable, "-m", "mypy", "--strict", *SOURCE.glob("*.py")], cwd=ROOT, check=True)
