"""The shop of `examples/` passes its own tests and mypy, and its guide shows its code."""

import re
import subprocess
import sys
from pathlib import Path
from textwrap import indent

import pytest

from tests.docs.pages import ROOT, blocks_of

SHOP = ROOT / "examples/shop"
WRONG_ARGUMENTS = """import zkv
from shop import product_page
async def wrong(txn: zkv.AsyncTransaction) -> None:
    await product_page(7)
    await product_page.invalidate(7)
    product_page.within(txn).invalidate(7)
"""


def test_guide_shows_the_code_of_the_shop() -> None:
    source = "".join((SHOP / name).read_text() for name in ("shop.py", "test_shop.py"))
    shown = [block.code for block in blocks_of(ROOT / "docs/guides/shop.md") if block.language == "python"]
    assert shown
    assert [code for code in shown if code not in source and indent(code, "    ") not in source] == []


@pytest.mark.cluster
@pytest.mark.release
def test_shop_passes_its_tests() -> None:
    pytest.importorskip("fastapi")
    subprocess.run([sys.executable, "-m", "pytest"], cwd=SHOP, check=True)


@pytest.mark.release
def test_mypy_accepts_the_shop_and_refuses_wrong_arguments(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    (tmp_path / "wrong.py").write_text(WRONG_ARGUMENTS)
    words = [sys.executable, "-m", "mypy", "--strict", *SHOP.glob("*.py"), tmp_path / "wrong.py"]
    output = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    errors = re.findall(r"(\w+\.py:\d+): error: .*\[([\w-]+)\]$", output, re.MULTILINE)
    assert errors == [(f"wrong.py:{line}", "arg-type") for line in (4, 5, 6)], output
