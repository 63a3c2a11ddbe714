"""The generated pages are current and complete."""

import re

import pytest

from tools.reference.limits import KINDS, ROOT, SECTIONS, Limit, limits_of, shown
from tools.reference.pages import DIRECTORY, GENERATORS, page


@pytest.mark.interpreted  # compiled functions have no docstrings
@pytest.mark.parametrize("name", GENERATORS)
def test_page_is_current(name):
    assert (DIRECTORY / name).read_text() == page(name), "run `python -m tools.reference`"


def test_page_has_each_metric():
    sources = [(ROOT / name).read_text() for name in ("zkv/core/prometheus.py", "zkv/monitoring/metrics.py")]
    defined = set(re.findall(r'"(zkv_\w+)"', "".join(sources)))
    assert set(re.findall(r"`(zkv_\w+)`", page("metrics.md"))) == defined


def test_page_has_each_module_of_limits():
    modules = {path.relative_to(ROOT).as_posix() for path in (ROOT / "zkv").rglob("limits.py")}
    assert {path for path in modules if any(limits_of(path))} == set(SECTIONS)


def test_each_limit_says_what_it_limits():
    assert [one.name for path in SECTIONS for one in limits_of(path) if len(one.meaning.split()) < 3] == []


def test_each_limit_says_how_clients_share_it():
    lacking = [one.name for path in SECTIONS for one in limits_of(path) if one.kind not in KINDS and not one.is_time]
    assert lacking == [], "declare each with a type of zkv/limit_kinds.py"


def test_values_have_units():
    values = {"A_BYTES_MAX": 3 * 2**20, "B_BYTES_MAX": 48_000_000, "A_S_MAX": 0.5, "B_S_MAX": 600.0, "ROWS_MAX": 1_000}
    expected = ["3 MiB", "48,000,000 bytes", "500 ms", "10 min", "1,000"]
    assert [shown(Limit(name, value, "")) for name, value in values.items()] == expected
