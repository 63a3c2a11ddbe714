"""Describes a command for `currentOp` and the records of slow commands: briefly, and without secrets."""

from collections.abc import Mapping
from typing import Any, Final

from bson import Code, DBRef, Regex

from zkv.core.formats.tenant_spellings import shown
from zkv.documents.store.layout.limits import NAMESPACE_BYTES_MAX
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Call

_SECRETS: Final = frozenset(("pwd", "payload", "speculativeAuthenticate"))
_OMITTED: Final = frozenset(("documents", "$clusterTime"))
_OPERATIONS: Final = {
    "find": "query",
    "getMore": "getmore",
    "insert": "insert",
    "update": "update",
    "delete": "remove",
    "killCursors": "killcursors",
}
_VALUE_BYTES: Final = 16  # what each value counts, beside its text
_CUT: Final = "..."


def describe(call: Call) -> dict[str, Any]:
    """Return the fields that `currentOp`, the profile and the log of slow commands all show for a command."""
    described: dict[str, Any] = {
        "op": _OPERATIONS.get(call.name, "command"),
        "ns": namespace_of(call),
        "command": brief(_without_secrets(call.command)),
        "client": call.peer.remote,
        "appName": call.peer.application,
    }
    if call.reads.plan:
        described |= {"planSummary": call.reads.summary, "docsExamined": call.reads.documents}
    return described


def brief(value: Any) -> Any:
    """Return a copy of the value that is cut to about DESCRIBED_BYTES_MAX, with `...` in place of the rest."""
    return _Copy().of(value)


def namespace_of(call: Call) -> str:
    """Return "database.collection" for a command on a collection, and else "database.$cmd"."""
    name = call.command.get("collection" if call.name == "getMore" else call.name)
    is_on_data = call.declared.is_on_data or call.name == "killCursors"
    is_collection = is_on_data and type(name) is str and not call.declared.is_for_admin
    return f"{shown(call.database)}.{name if is_collection else '$cmd'}"[:NAMESPACE_BYTES_MAX]


def _without_secrets(command: Mapping[str, Any]) -> dict[str, Any]:
    kept = {name: "xxx" if name in _SECRETS else value for name, value in command.items() if name not in _OMITTED}
    inner = kept.get("explain")
    if isinstance(inner, Mapping):
        kept["explain"] = {name: "xxx" if name in _SECRETS else value for name, value in inner.items()}
    return kept


class _Copy:
    """Copies the beginning of a value. The work and the depth are bounded by the size of the result."""

    def __init__(self) -> None:
        self._left = limits.DESCRIBED_BYTES_MAX

    def of(self, value: Any) -> Any:
        """Return a copy of the value, with `...` for what exceeds the remaining size, and use up that size."""
        self._left -= _VALUE_BYTES
        if isinstance(value, Mapping):
            return self._fields(value)
        if isinstance(value, list):
            return self._elements(value)
        if isinstance(value, DBRef):
            return self._fields(value.as_doc())
        if isinstance(value, Code):  # it can have a scope of any size
            return self._text(str(value))
        if isinstance(value, Regex | str | bytes):
            content = value.pattern if isinstance(value, Regex) else value
            shown = self._text(content if isinstance(content, str) else _CUT * (len(content) > self._left))
            self._left -= len(content) if isinstance(content, bytes) else 0
            return value if self._left >= 0 else shown
        return value

    def _text(self, text: str) -> str:
        left, self._left = max(self._left, 0), self._left - len(text)
        return text if len(text) <= left else text[:left] + _CUT

    def _fields(self, document: Mapping[str, Any]) -> dict[str, Any]:
        copy: dict[str, Any] = {}
        for name, value in document.items():
            if self._left <= 0:
                return copy | {_CUT: _CUT}
            shown = self._text(name)
            copy[shown] = self.of(value)
        return copy

    def _elements(self, values: list[Any]) -> list[Any]:
        copy: list[Any] = []
        for value in values:
            if self._left <= 0:
                return [*copy, _CUT]
            copy.append(self.of(value))
        return copy
