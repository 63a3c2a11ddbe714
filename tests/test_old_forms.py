"""One table lists the old forms of stored data. The source describes these forms, and names no release."""

import re
from pathlib import Path

import zkv

ROOT = Path(__file__).parents[1]
TABLE_PAGE = ROOT / "docs/internals/storage.md"
RELEASE = re.compile(r"(?<![\d.])0\.[1-9]\d*\.\d+(?!\.?\d)")
# The texts of the source that may have such a number.
EXCEPTIONS = (
    f'__version__ = "{zkv.__version__}"',
    "rocksdict 0.3.29",
    "lua-cmsgpack 0.4.0",
    '"it needs a gateway of zkv 0.7.0"',  # old index rows have this text
    '"zkv 0.10.0 and "',
    '"zkv 0.9.0 and "',  # index rows have these two texts, and the error of an earlier release shows them
)


def old_forms() -> list[list[str]]:
    """Return the cells of each row of the table, without its headings."""
    section = TABLE_PAGE.read_text().partition("## Old forms of stored data")[2]
    rows = [line for line in section.splitlines() if line.startswith("| ") and not line.startswith("| **")]
    return [row.strip("| ").split(" | ") for row in rows[1:]]


def quoted(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


def test_each_old_form_has_a_release_and_an_existing_reader() -> None:
    forms = old_forms()
    assert forms
    assert [form for form, release, _, _ in forms if not re.fullmatch(r"\d+\.\d+\.\d+", release)] == []
    assert [reader for _, _, reader, _ in forms if not (ROOT / "zkv" / reader.strip("`")).exists()] == []


def test_the_archives_and_tests_of_old_forms_exist() -> None:
    named = {name for *_, tested_by in old_forms() for name in quoted(tested_by)}
    archives = {path.name.partition("-")[0] for path in (ROOT / "tests/released").glob("format*.tar.xz")}
    assert named & archives
    assert sorted(name for name in named - archives if not (ROOT / "tests" / name).is_file()) == []


def test_the_source_names_no_release() -> None:
    paths = sorted(path for suffix in ("py", "lua") for path in (ROOT / "zkv").rglob(f"*.{suffix}"))
    lines = [(path.name, line) for path in paths for line in path.read_text().splitlines() if "0." in line]
    excepted = re.compile("|".join(map(re.escape, EXCEPTIONS)))
    named = [f"{name}: {line.strip()}" for name, line in lines if RELEASE.search(excepted.sub("", line))]
    assert named == [], "describe the format, and name the release in the table of old forms"
    assert [text for text in EXCEPTIONS if not any(text in line for _, line in lines)] == [], "remove the entry"
