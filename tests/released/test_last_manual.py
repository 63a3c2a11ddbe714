"""The guides and the shop of the last release, as its commit has them, run with this code."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.released_cluster import LAST_RELEASE, extract_files
from tests.docs.workplace import LANGUAGES, in_reading_order, run_examples, running_code, start_workplace

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_guides_run(tmp_path: Path) -> None:
    release, reader = tmp_path / "release", tmp_path / "reader"
    extract_files(LAST_RELEASE, release, "docs", "mkdocs.yml")
    guides = [page for page in in_reading_order(release) if page.parent.name == "guides"]
    pages = [page for page in guides if running_code(page, *LANGUAGES)]
    assert pages
    reader.mkdir()
    with ExitStack() as stack:
        workplace = start_workplace(stack, reader, pages, release)
        for page in pages:
            run_examples(page, workplace)
        assert workplace.cluster.died() == {}


def test_shop_passes_its_tests(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    extract_files(LAST_RELEASE, tmp_path, "examples/shop")
    subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path / "examples/shop", check=True)
