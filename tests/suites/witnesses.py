"""The witnesses: tests that run at each merge, because a mark names the rule, promise or stored format that they guard.

The marks are read from the text of the tests, because importing all files takes much longer.
`python -m tests.suites.witnesses` writes the lists of tests in `docs/internals`.
"""

import ast
import functools
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.mutants.record import SEED_TEST, catching_seeds
from tests.suites.selection import ROOT, WITNESS_MARKS, all_files, has_witness, is_plain

_INVARIANTS = ROOT / "docs/internals/invariants.md"
_RULE_PAGES = ROOT / "docs/internals/rules"
_RULE = re.compile(r"^### Rule (\d+):.*?(?=\n#|\Z)", re.MULTILINE | re.DOTALL)
_LIST_OF_TESTS = re.compile(r"\nTests?: .*?\n(?=\n|\Z)", re.DOTALL)
_PROMISE = re.compile(r"^(\| `([a-z-]+)` \| .* \|)[^|\n]*\|$", re.MULTILINE)
_SCENARIOS = "tests/scenarios/test_scenarios.py"


class Witness(NamedTuple):
    """A function of tests, or its one `case`. `subject` is like "51", "durable" or "format 2"."""

    subject: str
    file: str
    function: str
    case: str
    marks: frozenset[str]

    @property
    def name(self) -> str:
        return f"{self.function}[{self.case}]" if self.case else self.function

    @property
    def node_id(self) -> str:
        return f"{self.file}::{self.name}"

    @property
    def is_slow(self) -> bool:
        return not is_plain(self.marks)


@functools.cache
def all_witnesses(root: Path = ROOT) -> list[Witness]:
    """Return the marked tests, and the seeds of the simulator that catch a mutant."""
    texts = {file: (root / file).read_text() for file in all_files(root)}
    file, _, function = SEED_TEST.partition("::")
    seeds = catching_seeds() if texts.pop(file, None) else {}
    marked = [one for file, text in texts.items() if has_witness(text) for one in _witnesses_in(file, text)]
    slow = frozenset({"slow"})
    return marked + [Witness(rule, file, function, seed.id, slow) for seed, rules in seeds.items() for rule in rules]


def _witnesses_in(file: str, text: str) -> Iterator[Witness]:
    body = ast.parse(text).body
    of_file = [one.value for one in body if isinstance(one, ast.Assign) and ast.unparse(one.targets[0]) == "pytestmark"]
    for function in body:
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef) and function.name.startswith("test_"):
            nodes = [node for one in (*of_file, *function.decorator_list) for node in ast.walk(one)]
            marks = frozenset(filter(None, map(_name_of_mark, nodes)))
            for node in nodes:
                yield from (Witness(subject, file, function.name, case, marks) for subject, case in _named_by(node))


def _name_of_mark(node: ast.AST) -> str:
    match node:
        case ast.Attribute(ast.Attribute(_, "mark"), name):
            return name
    return ""


def _named_by(node: ast.AST) -> list[tuple[str, str]]:
    """Return each subject and case that the node names, if it is the mark of a witness."""
    if not isinstance(node, ast.Call) or (mark := _name_of_mark(node.func)) not in WITNESS_MARKS:
        return []
    prefix = "format " if mark == "stored_format" else ""
    cases = ast.literal_eval(node.keywords[0].value) if node.keywords else [""]
    return [(f"{prefix}{ast.literal_eval(subject)}", case) for subject in node.args for case in cases]


def rules() -> list[str]:
    """Return the numbers of the rules in the manual."""
    return [number for page in sorted(_RULE_PAGES.glob("*.md")) for number in _RULE.findall(page.read_text())]


def promises() -> list[str]:
    """Return the names of the promises in the manual."""
    return [name for _row, name in _PROMISE.findall(_INVARIANTS.read_text())]


def pages() -> dict[Path, str]:
    """Return the pages of the rules and the promises, with the lists of tests that the marks give."""
    texts = {page: _RULE.sub(_with_list, page.read_text()) for page in _RULE_PAGES.glob("*.md")}
    return texts | {_INVARIANTS: _PROMISE.sub(lambda row: f"{row[1]} {_listed(row[2])} |", _INVARIANTS.read_text())}


def _with_list(rule: re.Match[str]) -> str:
    listed = textwrap.fill(f"Tests: {_listed(rule[1])}", 130, break_long_words=False, break_on_hyphens=False)
    return f"{_LIST_OF_TESTS.sub('', rule[0])}\n{listed}\n"


def _listed(subject: str) -> str:
    own = [one for one in all_witnesses() if one.subject == subject]
    files = {f"tests/scenarios/{one.case}.txt" if one.file == _SCENARIOS else one.file for one in own}
    return ", ".join(f"`{file}`" for file in sorted(files))


if __name__ == "__main__":
    for path, page_text in pages().items():
        path.write_text(page_text)
