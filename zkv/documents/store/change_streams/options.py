"""Parses and checks the options of a change stream: the stage `$changeStream`, and the stages after it."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from bson import Timestamp

from zkv.core.formats.collection_ids import id_of
from zkv.documents.aggregation.pipeline import compile_event_stages
from zkv.documents.aggregation.stage import Stages, parse_stage
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.catalogue.access_rights import ALL, ALL_DOCUMENTS
from zkv.documents.store.catalogue.name_rules import check_database
from zkv.documents.store.change_streams.resume_tokens import ALL_DATABASES, ResumeToken, other_collection, parse_token
from zkv.documents.store.changes.cluster_time import stamp_of
from zkv.documents.store.changes.descriptions import DROP, DROP_DATABASE, RENAME
from zkv.documents.store.layout.collection import Namespace

FINAL: Final = {"errorLabels": ["NonResumableChangeStreamError"]}
REQUIRED: Final = "required"
_UNKNOWN_FIELD: Final = 40415
_TWO_STARTS: Final = 50674
_FULL_DOCUMENT: Final = ("default", "updateLookup", "whenAvailable", REQUIRED)
_BEFORE_CHANGE: Final = ("off", "whenAvailable", REQUIRED)
_STARTS: Final = ("resumeAfter", "startAfter", "startAtOperationTime")
_FIELDS: Final = {*_STARTS, "fullDocument", "fullDocumentBeforeChange", "allChangesForCluster", "showExpandedEvents"}
_STAGES: Final = ("$addFields", "$match", "$project", "$redact", "$replaceRoot", "$replaceWith", "$set", "$unset")


class Scope(NamedTuple):
    """The collections that a stream watches. An empty `collection` means a whole database, an empty `database` all."""

    database: str
    collection: str

    def has(self, namespace: Namespace) -> bool:
        """Whether this collection is among those that the stream watches."""
        return self.database in ("", namespace.database) and self.collection in ("", namespace.collection)

    def ends_with(self, event_type: str) -> bool:
        """Whether an event of this type ends the stream, if it concerns the watched collections."""
        if self.collection:
            return event_type in (DROP, RENAME)
        return event_type == DROP_DATABASE and bool(self.database)

    @property
    def namespace(self) -> Namespace:
        """The name on which the user needs the right to read, with `*` for all collections or databases."""
        return Namespace(self.database, self.collection or ALL) if self.database else ALL_DOCUMENTS

    def __str__(self) -> str:
        return ".".join(self) if self.database else ALL_DATABASES


class StreamOptions(NamedTuple):
    """The parsed options of a change stream.

    `start` is a resume token, the stamp of `startAtOperationTime`, or None for the present. `after`, `before` and
    `is_expanded` are the options `fullDocument`, `fullDocumentBeforeChange` and `showExpandedEvents`. Each event passes
    through `stages`.
    """

    scope: Scope
    start: ResumeToken | int | None
    after: str
    before: str
    is_expanded: bool
    stages: Stages


def history_lost(reason: str) -> DocumentError:
    """Build the error ChangeStreamHistoryLost, for a stream that would miss events. Drivers do not resume after it."""
    what = f"Resume of change stream was not possible, as {reason}"
    return DocumentError(what, Code.ChangeStreamHistoryLost, details=FINAL)


def is_change_stream(pipeline: Sequence[Any]) -> bool:
    """Whether the first stage of the pipeline is `$changeStream`."""
    return bool(pipeline) and isinstance(pipeline[0], Mapping) and "$changeStream" in pipeline[0]


def parse_options(
    database: str, collection: str, pipeline: Sequence[Mapping[str, Any]], names: Iterable[str]
) -> StreamOptions:
    """Parse the pipeline of a change stream. Raises DocumentError.

    `collection` is empty for a stream on a database. `names` are the variables that expressions can use.
    """
    _, spec = parse_stage(pipeline[0])
    if not isinstance(spec, Mapping):
        raise DocumentError("the $changeStream stage specification must be an object", 50808)
    for name in spec:
        if name not in _FIELDS:
            raise DocumentError(f"BSON field '$changeStream.{name}' is an unknown field.", _UNKNOWN_FIELD)
    full = _choice(spec, "fullDocument", _FULL_DOCUMENT)
    before = _choice(spec, "fullDocumentBeforeChange", _BEFORE_CHANGE)
    scope = _scope(database, collection, is_cluster=bool(spec.get("allChangesForCluster")))
    for stage in pipeline[1:]:
        name, _ = parse_stage(stage)
        if name not in _STAGES:
            raise DocumentError(f"{name} is not permitted in a $changeStream pipeline", Code.IllegalOperation)
    stages = compile_event_stages(list(pipeline[1:]), names)
    return StreamOptions(scope, _start(spec, scope), full, before, bool(spec.get("showExpandedEvents")), stages)


def _choice(spec: Mapping[str, Any], name: str, allowed: Sequence[str]) -> str:
    value = spec.get(name, allowed[0])
    if value not in allowed:
        what = f"Enumeration value '{value}' for field '$changeStream.{name}' is not a valid value."
        raise DocumentError(what, Code.BadValue)
    return str(value)


def _scope(database: str, collection: str, *, is_cluster: bool) -> Scope:
    check_database(database)
    if not is_cluster:
        return Scope(database, collection)
    if database != "admin" or collection:
        what = "A $changeStream with 'allChangesForCluster:true' may only be opened on the 'admin' database"
        raise DocumentError(f"{what}, and with no collection name", Code.InvalidOptions)
    return Scope("", "")


def _start(spec: Mapping[str, Any], scope: Scope) -> ResumeToken | int | None:
    given = [name for name in _STARTS if spec.get(name) is not None]
    if len(given) > 1:
        raise DocumentError(f"Only one of {', '.join(_STARTS)} can be specified in a $changeStream", _TWO_STARTS)
    if not given:
        return None
    if given == ["startAtOperationTime"]:
        if not isinstance(spec[given[0]], Timestamp):
            raise DocumentError("the field '$changeStream.startAtOperationTime' must be a timestamp", Code.TypeMismatch)
        return stamp_of(spec[given[0]])
    if not isinstance(spec[given[0]], Mapping):
        raise DocumentError(f"the field '$changeStream.{given[0]}' must be an object", Code.TypeMismatch)
    token = parse_token(spec[given[0]])
    if token.scope != str(scope):
        raise DocumentError(f"the resume token is of a change stream on {token.scope}", Code.InvalidResumeToken)
    if token.collection and (not scope.collection or id_of(token.prefix) != token.prefix):
        raise other_collection()
    if token.is_end and given == ["resumeAfter"]:
        what = "Attempting to resume a change stream using 'resumeAfter' is not allowed from an invalidate notification"
        raise DocumentError(f"{what}: use startAfter", Code.InvalidResumeToken)
    return token
