"""The pages of promises and rules are complete: each rule has tests that exist, and a mutant that breaks it."""

import re
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS

ROOT = Path(__file__).parents[1]
DOCS = ROOT / "docs/internals"
RULE_PAGES = sorted(page.relative_to(DOCS).as_posix() for page in DOCS.glob("rules/*.md"))
PAGES_WITH_TESTS = ["invariants.md", *RULE_PAGES, "time-outs.md", "testing.md", "simulator.md"]
RULES = range(1, 125)
WITHOUT_MUTANT = {31}

_HEADING = re.compile(r"^### Rule (\d+): .+$", re.MULTILINE)
_TEST = re.compile(r"`(tests/[^`]+\.(?:py|txt))`")
_PATH = re.compile(r"(?<![\w/.-])(?:bin|docs|tests|zkv)/[\w./-]*\w")


def text_of(pages: list[str]) -> str:
    return "\n".join((DOCS / page).read_text() for page in pages)


def rules() -> dict[int, str]:
    """Rule -> its text, up to the next heading."""
    _, *parts = _HEADING.split(text_of(RULE_PAGES))
    numbers, texts = map(int, parts[::2]), parts[1::2]
    return {number: text.partition("\n#")[0] for number, text in zip(numbers, texts, strict=True)}


def rules_with_a_mutant() -> set[int]:
    """`Mutant.rule` is "8" or "1, 22"; other texts name no rule of the pages."""
    numbered = [mutant.rule for mutant in MUTANTS if re.fullmatch(r"[\d, ]+", mutant.rule)]
    return {int(number) for rule in numbered for number in re.findall(r"\d+", rule)}


def test_each_rule_is_on_one_page() -> None:
    assert sorted(map(int, _HEADING.findall(text_of(RULE_PAGES)))) == list(RULES)


@pytest.mark.parametrize("page", RULE_PAGES)
def test_invariants_list_the_rules_of_the_page(page: str) -> None:
    numbers = sorted(_HEADING.findall(text_of([page])), key=int)
    assert f"]({page}) | {', '.join(numbers)} |" in text_of(["invariants.md"])


def test_each_rule_names_the_failure_that_it_prevents() -> None:
    assert [number for number, text in rules().items() if "\n**Prevents:** " not in text] == []


def test_each_rule_names_a_test() -> None:
    assert [number for number, text in rules().items() if not _TEST.search(text)] == []


def test_each_promise_names_a_test() -> None:
    section = (DOCS / "invariants.md").read_text().partition("\n## Promises\n")[2].partition("\n## ")[0]
    promises = [line for line in section.splitlines() if line.startswith("| ")][1:]
    assert promises
    assert [line for line in promises if not _TEST.search(line)] == []


def test_each_rule_has_a_mutant() -> None:
    assert set(RULES) - rules_with_a_mutant() == WITHOUT_MUTANT


@pytest.mark.parametrize("page", PAGES_WITH_TESTS)
def test_paths_on_the_page_exist(page: str) -> None:
    paths = set(_PATH.findall((DOCS / page).read_text()))
    assert paths
    assert sorted(path for path in paths if not (ROOT / path).exists()) == []


def test_test_functions_on_the_pages_exist() -> None:
    files = list((ROOT / "tests").rglob("test_*.py"))
    named = set(re.findall(r"\btest_\w+", text_of(PAGES_WITH_TESTS))) - {path.stem for path in files}
    code = "\n".join(path.read_text() for path in files)
    assert sorted(name for name in named if f"def {name}(" not in code) == []
