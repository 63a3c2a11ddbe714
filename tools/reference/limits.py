"""The limits in the modules `limits.py`: each name with _MAX, its value and its comment."""

import ast
import importlib
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple, get_args

from tools.reference.markdown import sentence, table
from zkv import limit_kinds

ROOT = Path(__file__).parents[2]
SECTIONS = {
    "zkv/limits.py": "Cluster",
    "zkv/gateway/limits.py": "All gateways",
    "zkv/gateway/http/limits.py": "HTTP",
    "zkv/gateway/redis/protocol/limits.py": "Redis",
    "zkv/gateway/mongo/limits.py": "MongoDB",
    "zkv/documents/limits.py": "Queries and pipelines",
    "zkv/documents/store/layout/limits.py": "Stored documents",
    "zkv/client/reports/limits.py": "Reports in SQL",
}
# Limits that stand beside the format or the rule that they belong to: section, path, names.
OTHERS = (
    ("All gateways", "zkv/core/access/failed_logins.py", ("FAILURES_MAX",)),
    ("All gateways", "zkv/core/access/scram.py", ("PASSWORD_CHARACTERS_MAX",)),
    ("Redis", "zkv/gateway/redis/model/rows.py", ("KEY_BYTES_MAX",)),
    ("Stored documents", "zkv/documents/values/keys.py", ("EXACT_BYTES_MAX",)),
)
# By the name of each way to share a limit: its label and its explanation.
KINDS = {name: get_args(kind)[1:] for name, kind in vars(limit_kinds).items() if get_args(kind)}
_FIRST_INTERNAL = "FRAME_BYTES_MAX"  # of the cluster; it and the later ones end the page
_BYTES = (("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10))
_MILLISECONDS = (("years", 365 * 86_400_000), ("days", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000))
_SINGULAR = {"years": "year", "days": "day", "bytes": "byte"}


class Limit(NamedTuple):
    """`meaning`: the comment at the end of its line, or else that above it."""

    name: str
    value: float
    meaning: str
    path: str = ""  # if it is not that of its section
    kind: str = ""  # its declared type

    @property
    def is_time(self) -> bool:
        """Whether it is a duration, which clients cannot take from each other."""
        return not {"MS", "S"}.isdisjoint(self.name.split("_"))


def limits_of(path: str) -> Iterator[Limit]:
    """The limits of one module."""
    module = importlib.import_module(path.removesuffix(".py").replace("/", "."))
    text = (ROOT / path).read_text()
    lines = text.splitlines()
    for node in ast.parse(text).body:
        if isinstance(node, ast.Assign | ast.AnnAssign):
            name = ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)
            at_end = lines[(node.end_lineno or node.lineno) - 1].partition("  # ")[2]
            above = [*takewhile(lambda line: line.startswith("# "), reversed(lines[: node.lineno - 1]))]
            if "_MAX" in name:
                meaning = at_end or " ".join(line[2:] for line in reversed(above))
                kind = ast.unparse(node.annotation) if isinstance(node, ast.AnnAssign) else ""
                yield Limit(name, getattr(module, name), meaning, kind=kind.removeprefix("Final[").removesuffix("]"))


def shown(limit: Limit) -> str:
    """The value with its unit."""
    words = limit.name.split("_")
    if "BYTES" in words:
        return _in_units(limit.value, _BYTES if limit.value % 1_000 else (), "bytes")
    if limit.is_time:
        return _in_units(limit.value * (1_000 if "S" in words else 1), _MILLISECONDS, "ms")
    return f"{limit.value:,}"


def _in_units(value: float, units: tuple[tuple[str, int], ...], smallest: str) -> str:
    unit, size = next(((unit, size) for unit, size in units if value % size == 0), (smallest, 1))
    count = int(value // size)
    return f"{count:,} {_SINGULAR.get(unit, unit) if count == 1 else unit}"


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    sections = {title: (path, [*limits_of(path)]) for path, title in SECTIONS.items()}
    for title, other, names in OTHERS:
        sections[title][1].extend(one._replace(path=other) for one in limits_of(other) if one.name in names)
    path, cluster = sections["Cluster"]
    internal = [one.name for one in cluster].index(_FIRST_INTERNAL)
    sections |= {"Cluster": (path, cluster[:internal]), "Inside the cluster": (path, cluster[internal:])}
    yield "Limits"
    yield "The limits of the cluster hold for all interfaces. Those of a gateway hold for each gateway process."
    yield table(("shared", "how clients [share](../operate/load.md#shared-limits) the limit"), [*KINDS.values()])
    for title, (path, limits) in sections.items():
        yield f"## {title}"
        rows = [
            (
                f"`{one.name}`" + (f" in `{one.path}`" if one.path else ""),
                shown(one),
                KINDS.get(one.kind, KINDS["Single"])[0],
                sentence(one.meaning),
            )
            for one in limits
        ]
        yield table((f"name in `{path}`", "value", "shared", "meaning"), rows)
