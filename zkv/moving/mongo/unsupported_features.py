"""Finds out what zkv does not support, by creating each definition without documents in a scratch database."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.name_rules import check_name
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Namespace
from zkv.moving.mongo.source import VIEW, Definition
from zkv.moving.mongo.target import Target

SCRATCH_DATABASE: Final = "zkv_import_checks"
_TOGETHER: Final = (("capped", "size", "max"), ("clusteredIndex", "expireAfterSeconds"))  # options of one feature


class _Verdict(NamedTuple):
    """The options and indexes of a definition that zkv accepts, and the reasons why it refuses the rest.

    `options` is None if zkv refuses the whole collection or view.
    """

    options: Document | None
    indexes: dict[str, Document]
    reasons: list[str]


class Support:
    """Finds out which options and indexes zkv accepts, by creating each definition in a scratch collection.

    So the answers are right for this release and this cluster. `name` is the name of that collection. Every run uses
    the same name, so it drops what a killed run has left.
    """

    def __init__(self, target: Target, name: str) -> None:
        self._target = target
        self._scratch = Namespace(SCRATCH_DATABASE, name)
        self._verdicts: dict[bytes, _Verdict] = {}

    def divide(self, definitions: Sequence[Definition]) -> tuple[list[Definition], list[str]]:
        """Return the definitions reduced to what zkv accepts, and a message for each refused part."""
        kept, findings, verdicts = list[Definition](), list[str](), dict[bytes, _Verdict]()
        for one in definitions:
            if reason := _refusal(partial(_check_name, one.namespace)):
                findings.append(f"{one.namespace}: {reason}")
                continue
            shape = encode({"kind": one.kind, "options": one.options, "indexes": list(one.indexes.values())})
            verdict = verdicts[shape] = verdicts.get(shape) or self._verdicts.get(shape) or self._try(one)
            findings += [f"{one.namespace}: {reason}" for reason in verdict.reasons]
            if verdict.options is not None:
                kept.append(one._replace(options=verdict.options, indexes=verdict.indexes))
        self._verdicts = verdicts
        return kept, findings

    def _try(self, definition: Definition) -> _Verdict:
        options, reasons = dict(definition.options), list[str]()
        try:
            if reason := self._create(options):
                if definition.kind != "collection":
                    return _Verdict(None, {}, [f"the whole {definition.kind}: {reason}"])
                options, reasons = self._accepted(options)
                if reason := self._create(options):
                    return _Verdict(None, {}, [f"the whole collection: {reason}"])
            if definition.kind == VIEW and (reason := _refusal(lambda: list(self._target.pages(self._scratch)))):
                return _Verdict(None, {}, [f"the whole view: {reason}"])
            refused = {name: _refusal(partial(self._create_index, spec)) for name, spec in definition.indexes.items()}
        finally:
            self._target.drop(self._scratch)
        reasons += [f"the index {name}: {reason}" for name, reason in refused.items() if reason]
        return _Verdict(options, {name: one for name, one in definition.indexes.items() if not refused[name]}, reasons)

    def _accepted(self, options: Document) -> tuple[Document, list[str]]:
        accepted, reasons = Document(), []
        for names in dict.fromkeys(next((one for one in _TOGETHER if name in one), (name,)) for name in options):
            more = accepted | {name: options[name] for name in names if name in options}
            if reason := self._create(more):
                reasons.append(f"the option {names[0]}: {reason}")
            else:
                accepted = more
        return accepted, reasons

    def _create(self, options: Document) -> str:
        target = self._target
        target.drop(self._scratch)
        return _refusal(lambda: target.run(target.store.create_collection(self._scratch, options)))

    def _create_index(self, spec: Document) -> None:
        answer = self._target.run(self._target.store.create_indexes(self._scratch, [spec]))
        if answer["numIndexesAfter"] == answer["numIndexesBefore"]:
            raise DocumentError("zkv keeps no such index beside that of _id")


def _check_name(namespace: Namespace) -> None:
    check_name(namespace)
    if namespace.collection.startswith("system.") or namespace.database == SCRATCH_DATABASE:
        raise DocumentError("a system collection is not imported")


def _refusal(attempt: Callable[[], object]) -> str:
    try:
        attempt()
    except DocumentError as error:
        return error.what
    return ""
