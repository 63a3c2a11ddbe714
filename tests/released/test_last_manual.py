"""The guides and the shop of the last release, as its commit has them, run with this code.

An example that this release breaks on purpose needs an entry in `BREAKS`.
"""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.cluster.released_cluster import LAST_RELEASE, ROOT, extract_files
from tests.docs.pages import blocks_of
from tests.docs.workplace import LANGUAGES, in_reading_order, run_examples, running_code, start_workplace


class Break(NamedTuple):
    """An example of the last release that no longer runs.

    - `page` is the name of its guide, and `code` is a text that only this example of the page contains.
    - `changelog` is a text by which the changelog's section on this release names the break.
    - `instead` replaces `code`, if later examples need this one. Without it, the whole example is left out.
    """

    page: str
    code: str
    changelog: str
    instead: str | None = None


BREAKS: list[Break] = []


def apply_break(one: Break, guides: Path) -> None:
    """Change the example in this copy of the guides. The other examples keep their line numbers."""
    page = guides / one.page
    blocks = [block for block in blocks_of(page) if block.runs and one.code in block.code]
    assert len(blocks) == 1, f"{one} must match one example, and matches {len(blocks)}"
    lines = page.read_text().splitlines(keepends=True)
    start, length = blocks[0].line - 1, blocks[0].code.count("\n")
    code = "".join(lines[start : start + length])
    lines[start : start + length] = ["\n" * length if one.instead is None else code.replace(one.code, one.instead)]
    page.write_text("".join(lines))


def test_changelog_names_each_break() -> None:
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert [one for one in BREAKS if one.changelog not in newest] == []


@pytest.mark.promise("upgrade")
@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_guides_run(tmp_path: Path) -> None:
    release, reader = tmp_path / "release", tmp_path / "reader"
    extract_files(LAST_RELEASE, release, "docs", "mkdocs.yml")
    for one in BREAKS:
        apply_break(one, release / "docs/guides")
    guides = [page for page in in_reading_order(release) if page.parent.name == "guides"]
    pages = [page for page in guides if running_code(page, *LANGUAGES)]
    assert pages
    reader.mkdir()
    with ExitStack() as stack:
        workplace = start_workplace(stack, reader, pages, release)
        for page in pages:
            run_examples(page, workplace)
        assert workplace.cluster.died() == {}


@pytest.mark.promise("upgrade")
@pytest.mark.cluster
def test_shop_passes_its_tests(tmp_path: Path) -> None:
    pytest.importorskip("fastapi")
    extract_files(LAST_RELEASE, tmp_path, "examples/shop")
    subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path / "examples/shop", check=True)
