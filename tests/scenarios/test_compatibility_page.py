"""docs/reference/compatibility.md names each difference that a scenario shows, and no other."""

import re

import pytest

from tests.scenarios import recorded

PAGE = recorded.FOLDER.parents[1] / "docs/reference/compatibility.md"


@pytest.mark.parametrize(("protocol", "server"), [("redis", "Redis"), ("documents", "MongoDB")])
def test_page_has_a_row_for_each_named_difference(protocol: str, server: str) -> None:
    section = PAGE.read_text().split(f"## Differences from {server}\n")[1].split("\n## ")[0]
    rows = re.findall(r"^\| `([a-z-]+)` \| .+ \| .+ \|$", section, re.MULTILINE)
    assert sorted(rows) == sorted(recorded.named_differences(recorded.all_steps(protocol)))
