"""Scenarios with the replies of a real server: their format, and what all protocols do with them.

    == name of a case           each case begins on an empty server
    # a comment
    [mark; mark ARGUMENT] COMMAND
    > reply of the real server
    3> reply in another variant of the protocol, if it differs
    zkv> reply of zkv, only after the mark `differs NAME`

`--rewrite` writes the replies of the real server. The lines of zkv are written by hand, and
docs/reference/compatibility.md explains each NAME. The modules of the protocols describe their commands and marks.

To add a scenario, write its commands and record the replies:

    bin/test tests/scenarios -k "of_redis or of_mongodb or programs" --rewrite

This starts `redis-server` and `mongod` on loopback, from PATH or from ZKV_REDIS_SERVER and ZKV_MONGOD. conda-forge has
both, as `redis-server` and `mongodb`.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

FOLDER = Path(__file__).parent
_REPLY = re.compile(r"(\d?|zkv\d?)> (.*)")
_MARKS = re.compile(r"\[([a-z][^]]*)\] ?(.*)")


@dataclass
class Step:
    """One command. `replies`: by the label before the `>`."""

    line: str
    number: int
    marks: dict[str, list[str]]
    command: str
    replies: dict[str, str] = field(default_factory=dict)


@dataclass
class Scenario:
    """One file. `parts`: its steps and its other lines."""

    path: Path
    parts: list[Step | str]
    cases: list[list[Step]]

    @property
    def steps(self) -> list[Step]:
        return [step for case in self.cases for step in case]

    def write(self) -> None:
        self.path.write_text("".join(f"{line}\n" for part in self.parts for line in _lines(part)))


def _lines(part: Step | str) -> Iterator[str]:
    if isinstance(part, str):
        yield part
    else:
        yield part.line
        yield from (f"{label}> {reply}" for label, reply in sorted(part.replies.items()))


def read(path: Path) -> Scenario:
    """Parse a file."""
    scenario = Scenario(path, [], [])
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if reply := _REPLY.fullmatch(line):
            scenario.cases[-1][-1].replies[reply[1]] = reply[2]
        elif not line or line.startswith(("#", "== ")):
            scenario.parts.append(line)
            scenario.cases += [[]] if line.startswith("== ") else []
        else:
            marked = _MARKS.fullmatch(line)
            marks = {name: rest for name, *rest in map(str.split, marked[1].split(";"))} if marked else {}
            step = Step(line, number, marks, marked[2] if marked else line)
            scenario.parts.append(step)
            scenario.cases[-1].append(step)
    return scenario


def paths(protocol: str) -> list[Path]:
    """The files of `redis` or `documents`."""
    return sorted((FOLDER / protocol).glob("*.txt"))


def all_steps(protocol: str) -> list[Step]:
    """The steps of all files."""
    return [step for path in paths(protocol) for step in read(path).steps]


def fault(step: Step, real: str | None, own: str | None, got: str | None) -> str:
    """What is wrong with zkv's reply `got`; empty if nothing is. `real`, `own`: the replies in the file."""
    if "differs" not in step.marks:
        problem = "" if got == real and own is None else f"expected {real}"
    elif got == real:
        problem = "the difference has disappeared: remove its mark"
    else:
        problem = "" if got == own else f"expected the difference {own}"
    return problem and f"line {step.number}: {step.line}\n  {problem}\n  got      {got}"


def named_differences(steps: Iterable[Step]) -> set[str]:
    """The names after the mark `differs`."""
    return {name for step in steps for name in step.marks.get("differs", ())}
