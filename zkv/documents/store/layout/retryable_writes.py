"""Makes a retryable write take effect once, by storing its outcome in the same commit as the write.

A driver repeats a write with the same session and number if it got no answer, perhaps through another gateway, and
perhaps while the first attempt still runs. Each attempt looks for the outcome of a statement in the session's row. If
there is none, it writes its own outcome, on condition that the row still has the version that it saw. So exactly one
attempt decides, also if the outcome is an error or "no match".

The condition is never that the row is absent, because that would hold again after the row has expired. So the first
write of a session in a bucket stores a placeholder row, and then requires the version of the placeholder.

A session belongs to a user, but the key of its row has only the session's id. So the row names its owner in the field
`o`, and the field `x` has the outcomes of other users with the same id. A gateway without users stores no owner. A row
without an owner belongs to the next user that writes it.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import CURRENT
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.keys import SESSION
from zkv.documents.store.layout.large_values import complete_content
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import PLACEHOLDER_TTL_MS, SESSION_TTL_MS
from zkv.errors import ZkvError

Answer = Mapping[str, Any]
Outcome = Answer | DocumentError  # of a statement

_ERROR_BYTES_MAX: Final = 8 * 1024  # of a stored error; a larger one loses its details
_NUMBER_MAX: Final = 2**63 - 1
UNKNOWN_VERSION: Final = 2**63 - 1  # no row has it; a commit over several shards returns versions from only one of them

# Frequent answers have one byte, so that the answers to 1,000 statements stay small.
_NO_ANSWER: Final = 0
_FREQUENT: Final[tuple[Answer, ...]] = ({"n": 0}, {"n": 1}, {"n": 0, "nModified": 0}, {"n": 1, "nModified": 0})
_CODES: Final[tuple[Answer, ...]] = ({}, *_FREQUENT, {"n": 1, "nModified": 1})
_OTHER: Final = 255


class RetryId(NamedTuple):
    """The session and the number of a retryable write or a transaction (`lsid`, `txnNumber`).

    `owner` tells apart the sessions of different users. It is empty if there is no user.
    """

    session: bytes
    number: int
    owner: str = ""

    @property
    def owned_session(self) -> bytes:
        """The id of the session together with its owner, so that two users never share a session."""
        return self.session + self.owner.encode()


class OutdatedNumber(DocumentError):
    """The session has already used a higher `txnNumber`. This ends the whole command, with an unknown outcome."""

    def __init__(self, number: int, newest: int) -> None:
        what = f"txnNumber {number} is prohibited: txnNumber {newest} has already started on this session"
        super().__init__(what, Code.TransactionTooOld, effect="unknown")


class StoredRefusal(ZkvError):
    """A full table or disk has refused a statement. The session's row says so, which ends each attempt there."""


def refusal_outcome(error: ZkvError) -> DocumentError:
    """Return the outcome to store for a refused statement, so that `SessionRow.outcome` raises StoredRefusal."""
    return DocumentError(error.what, Code.OutOfDiskSpace, details={"advice": error.advice})


class SessionRow(NamedTuple):
    """The content of a session's row in one bucket: the outcomes of the session's last write, for one user.

    - `number`: the `txnNumber` of that write, or -1.
    - `codes`: one byte for each statement, which stands for a frequent answer such as `{"n": 1}`.
    - `answers`, `errors`: the answers that have no code, and the errors, by the number of their statement.
    - `version`: the version of the row, or 0 if there is no row.
    - `parts`: earlier answers and errors of a long command. Each part is a further row that is written once.
    - `others`: the fields of the row that belong to other users, which a write must keep.
    - `is_second`: another user owns the row, so these outcomes go into its field `x`.
    """

    number: int = -1
    codes: bytes = b""
    answers: Mapping[str, Answer] = {}
    errors: Mapping[str, Document] = {}
    version: int = 0
    parts: tuple[Document, ...] = ()
    owner: str = ""
    others: Mapping[str, Any] = {}
    is_second: bool = False

    def outcome(self, number: int, statement: int) -> Outcome | None:
        """Return the stored answer or error of a statement of the write `number`, or None if none is stored.

        If the stored answer has expired, an error says so. Raises OutdatedNumber if the row is of a later write,
        and StoredRefusal, whose effect is unknown if other statements precede this one.
        """
        if self.number > number:
            raise OutdatedNumber(number, self.number)
        if self.number < number:
            return None
        code = self.codes[statement] if statement < len(self.codes) else _NO_ANSWER
        if code not in (_NO_ANSWER, _OTHER):
            return _CODES[code]
        name = str(statement)
        for part in ({"a": self.answers, "e": self.errors}, *self.parts):
            if name in part.get("a", ()):
                return cast(Answer, part["a"][name])
            if name in part.get("e", ()):
                error = part["e"][name]
                if advice := error["details"].get("advice"):
                    raise StoredRefusal(error["what"], effect="unknown" if statement else "none", advice=advice)
                return DocumentError(error["what"], error["code"], details=error["details"])
        if code == _OTHER:
            what = f"the answer to txnNumber {number} has expired"
            return DocumentError(what, Code.IncompleteTransactionHistory, effect="unknown")
        return None

    def with_outcomes(self, number: int, new: Mapping[int, Outcome], owner: str) -> "SessionRow":
        """Return the row with further outcomes of the write `number`. The outcomes of an older write are dropped."""
        old = self if self.number == number else _NO_ROW
        codes, answers, errors, parts = bytearray(old.codes), dict(old.answers), dict(old.errors), old.parts
        if len(answers) + len(errors) >= limits.SESSION_OUTCOMES:
            answers, errors, parts = {}, {}, (*parts, {"n": number, "a": answers, "e": errors})
        for statement, outcome in new.items():
            if isinstance(outcome, DocumentError):
                errors[str(statement)] = _stored_error(outcome)
                continue
            codes.extend(bytes(max(0, statement + 1 - len(codes))))
            codes[statement] = _CODES.index(outcome) if outcome in _CODES else _OTHER
            if codes[statement] == _OTHER:
                answers[str(statement)] = outcome
        return SessionRow(
            number, bytes(codes), answers, errors, self.version, parts, owner, self.others, self.is_second
        )

    def put(self, key: bytes, ttl_ms: int = SESSION_TTL_MS) -> PutWithTtl:
        """Build the operation that stores this content, on condition that the row still has `version`."""
        content: Document = {"n": self.number, "c": self.codes}
        if self.answers:
            content["a"] = self.answers
        if self.errors:
            content["e"] = self.errors
        if self.parts:
            content["p"] = len(self.parts)
        if self.is_second:
            content = {**self.others, "x": {**self.others.get("x", {}), self.owner: content}}
        elif self.owner:
            content |= {"o": self.owner, **self.others}
        return PutWithTtl(key, encode(content), ttl_ms, self.version)

    def part_key(self, key: bytes, place: int) -> bytes:
        """The key of the further row that holds `parts[place]`. `key` is the key of the session's row."""
        return b"%b/%b/%d" % (key, self.owner.encode(), place) if self.is_second else b"%b/%d" % (key, place)


_NO_ROW: Final = SessionRow()


class Sessions:
    """One client's cache of sessions: the rows that it has seen last, and the highest number of each session.

    The cache is a hint. A stored outcome never changes, and a commit requires the version of the row. So an old row
    costs only a further attempt. `on_repetition` is called when an attempt finds the outcome of an earlier one.
    """

    def __init__(self) -> None:
        self._rows: dict[bytes, SessionRow] = {}
        self._numbers: dict[bytes, int] = {}
        self._digits: dict[bytes, bytes] = {}
        self.former_numbers: dict[bytes, int] = {}  # the highest in the former collections, by `_former_id`
        self.on_repetition: Callable[[RetryId], None] = lambda _: None

    def begin(self, retry: RetryId) -> None:
        """Record `retry.number` as the session's highest. Raises OutdatedNumber if a higher one was seen before."""
        self.require_newest(retry)
        _keep(self._numbers, retry.owned_session, retry.number)

    def newest(self, retry: RetryId) -> int:
        """Return the highest `txnNumber` of the session that this client has seen, including that of `retry`."""
        return max(self._numbers.get(retry.owned_session, 0), retry.number)

    def require_newest(self, retry: RetryId) -> None:
        """Raise OutdatedNumber if this client has seen a higher `txnNumber` of the session than that of `retry`."""
        newest = self.newest(retry)
        if newest > retry.number:
            raise OutdatedNumber(retry.number, newest)

    def outcome_digits(self, retry: RetryId) -> bytes:
        """The digits at which the outcome of the session's transactions probably lies, or b""."""
        return self._digits.get(retry.owned_session, b"")

    def learn_outcome_digits(self, retry: RetryId, digits: bytes) -> None:
        """Cache the result of `outcome_digits` for the next commit of the session."""
        _keep(self._digits, retry.owned_session, digits)

    def known(self, key: bytes) -> SessionRow:
        """The cached row with this key, or an empty row with version 0."""
        return self._rows.get(key, _NO_ROW)

    def learn(self, key: bytes, row: SessionRow | None) -> None:
        """Cache the row for the next write of the session. A `row` of None removes it from the cache."""
        if row is None:
            self._rows.pop(key, None)
        else:
            _keep(self._rows, key, row)


class RetryableWrite:
    """One attempt of a retryable write, from the command's arrival to its reply. Raises OutdatedNumber.

    Invariant: a commit requires the very version of the session's row in which this attempt found no outcome. So the
    attempt keeps its own copy of the rows in `_rows`, which other attempts in this process cannot refresh.

    `id` is the session and the number. `_former` has the session's rows from collections that had the same name before.
    `has_lost_tenant`: an earlier attempt has stored an outcome in a tenant that was dropped or restored since.
    """

    __slots__ = ("_former", "_former_of", "_meter", "_owner", "_rows", "_sessions", "has_lost_tenant", "id")

    def __init__(self, sessions: Sessions, retry: RetryId) -> None:
        sessions.begin(retry)
        self.id = retry
        self._meter = CURRENT.get()
        self._owner = retry.owner.encode()
        self._sessions = sessions
        self._rows: dict[bytes, SessionRow] = {}
        self._former: Sequence[SessionRow] = ()  # the rows with this number or a higher one in former collections
        self._former_of = b""
        self.has_lost_tenant = False

    @property
    def is_newest(self) -> bool:
        """Whether this client has seen no higher number of the session."""
        return self._sessions.newest(self.id) == self.id.number

    @property
    def must_end(self) -> bool:
        """Whether this write must stop, when another caller's operation is about to commit it (`write_queues`).

        The time limit of an attempt stops only the requests of its own operation. The other operation may have no
        limit, so it has to ask.
        """
        return self._meter is not CURRENT.get() and self._meter.must_end()

    def key(self, prefix: bytes) -> bytes:
        """The key of the session's row in a bucket."""
        return prefix + SESSION + self.id.session

    def outcome(self, key: bytes, statement: int) -> Outcome | None:
        """The stored outcome of a statement, as far as this attempt knows it without a read. Raises OutdatedNumber.

        None can be out of date. The commit then fails on the version of the session's row.
        """
        self._sessions.require_newest(self.id)
        row = self._rows.get(key)
        if row is None:
            row = self._rows[key] = self._sessions.known(key + self._owner)
        for former in self._former:
            if (found := former.outcome(self.id.number, statement)) is not None:
                break
        else:
            found = row.outcome(self.id.number, statement)
        if found is not None:
            self._sessions.on_repetition(self.id)
        elif self.has_lost_tenant:
            what = "the tenant was dropped or restored since an earlier attempt of this write"
            return DocumentError(what, Code.NoSuchTenant)
        return found

    def knows_former(self, collection: Collection) -> bool:
        """Whether this attempt can skip reading the session's rows in earlier collections with this name.

        It can if there is no such collection, if it has read those rows, or if they are known to have only older
        writes.
        """
        if collection.former is None:
            return True
        name, number = self._former_id(collection), self.id.number
        return name == self._former_of or self._sessions.former_numbers.get(name, number) < number

    def learn_former(self, collection: Collection | None, rows: Sequence[SessionRow]) -> None:
        """Record the session's rows from the former collections of a name. `collection` has the name now, if any."""
        self._former = [row for row in rows if row.number >= self.id.number]
        self._former_of = self._former_id(collection) if collection is not None else b""
        if collection is not None:
            _keep(self._sessions.former_numbers, self._former_of, max(row.number for row in rows))

    def has_row(self, key: bytes) -> bool:
        """Whether the session is known to have a row under this key. If not, a commit first needs a placeholder.

        The key must have been passed to `outcome` or `learn` before, as for `row_with`.
        """
        return self._rows[key].version != 0

    def lacks_version(self, key: bytes) -> bool:
        """Whether a commit must first call `read_versions` for the session's row under this key."""
        return self._rows[key].version == UNKNOWN_VERSION

    def known_outcomes(self, key: bytes) -> SessionRow:
        """The session's row that this attempt has seen, with only the fields that tell which outcomes it has."""
        row = self._rows[key]
        return SessionRow(row.number, row.codes, errors=row.errors, parts=row.parts)

    def row_with(self, key: bytes, outcomes: Mapping[int, Outcome]) -> SessionRow:
        """Return the session's row that this attempt has seen, with these new outcomes added."""
        return self._rows[key].with_outcomes(self.id.number, outcomes, self.id.owner)

    def parts(self, key: bytes) -> tuple[Document, ...]:
        """The further rows with earlier outcomes of this write, as far as this attempt has read or written them."""
        row = self._rows.get(key, _NO_ROW)
        return row.parts if row.number == self.id.number else ()

    def new_parts(self, key: bytes, row: SessionRow) -> list[PutWithTtl]:
        """Build the operation that stores the part which `row_with` has added to `row`, if it has added one."""
        if len(row.parts) == len(self.parts(key)):
            return []
        return [PutWithTtl(row.part_key(key, len(row.parts) - 1), encode(row.parts[-1]), SESSION_TTL_MS)]

    def learn(self, key: bytes, row: SessionRow, size: int) -> None:
        """Record the session's row as it was just read or written.

        The row is also cached for later commands, unless it has parts or its `size` exceeds CACHED_SESSION_BYTES.
        """
        self._rows[key] = row
        is_kept = size <= limits.CACHED_SESSION_BYTES and not row.parts
        self._sessions.learn(key + self._owner, row if is_kept else None)

    def _former_id(self, collection: Collection) -> bytes:
        return b"%b %d %b" % (collection.id, collection.name_versions[-1], self.id.owned_session)


def read_sessions(writes: Sequence[tuple[RetryableWrite, bytes]]) -> Steps[None]:
    """Read the session's row of each write again, after a commit has failed on the version of such a row."""
    rows: dict[bytes, Row | None] = yield requests.read_rows([key for _, key in writes])
    for write, key in writes:
        write.learn(key, *(yield from session_row(key, rows[key], write)))


def read_versions(writes: Sequence[tuple[RetryableWrite, bytes]]) -> Steps[bool]:
    """Read rows whose content is cached without a version. Returns False if one has other outcomes by now."""
    cached = [write.known_outcomes(key) for write, key in writes]
    yield from read_sessions(writes)
    return cached == [write.known_outcomes(key) for write, key in writes]


def store_placeholders(writes: Sequence[tuple[RetryableWrite, bytes]], *, only_deletes: bool) -> Steps[bool]:
    """Store a session row without outcomes for each write, so that its commit can require a version.

    Returns False if a row existed or its version is unknown. The writes have then read their rows, and must begin
    again.

    If the commit `only_deletes`, the placeholders are empty. A full disk accepts empty rows in the space that it keeps
    for deletions.
    """
    rows = [SessionRow(owner=write.id.owner) for write, _ in writes]
    puts = [row.put(key, PLACEHOLDER_TTL_MS) for (_, key), row in zip(writes, rows, strict=True)]
    if only_deletes:
        puts = [PutWithTtl(key, b"", PLACEHOLDER_TTL_MS, 0) for _, key in writes]
    outcome = yield from requests.written(puts)
    versions = [version for version in outcome.results if isinstance(version, int) and version]
    if len(versions) < len(writes):  # a row exists, or a transaction over several shards has returned no versions
        yield from read_sessions(writes)
        return False
    for (write, key), row, version in zip(writes, rows, versions, strict=True):
        write.learn(key, row._replace(version=version), 0)
    return True


def session_row(key: bytes, row: Row | None, write: RetryableWrite) -> Steps[tuple[SessionRow, int]]:
    """Decode a session's row for this write's user, and return it with its size.

    The further parts of the row are read only if they belong to this write, and each only once.
    """
    whole, size = yield from _content(key, row)
    content, found = _of_owner(whole, write.id.owner)
    newest, number = content.get("n", -1), write.id.number
    parts = list(write.parts(key)) if newest == number else []
    for place in range(len(parts), content.get("p", 0)):
        part_key = found.part_key(key, place)
        part_row = (yield requests.read_rows([part_key]))[part_key] if content["n"] == number else None
        part, _ = yield from _content(part_key, part_row)
        newest = max(newest, part.get("n", -1))  # a later write can have replaced it meanwhile
        parts.append(part)
    codes, version = bytes(content.get("c", b"")), row.version if row is not None else 0
    found = found._replace(number=newest, codes=codes, version=version, parts=tuple(parts))
    return found._replace(answers=content.get("a", {}), errors=content.get("e", {})), size


def numbers_in(key: bytes, value: bytes) -> Steps[dict[str, int]]:
    """Decode a session's row to the last `txnNumber` of each user. A further part of such a row gives no numbers."""
    whole, _ = yield from _content(key, Row(0, value))
    by_owner = {**whole.get("x", {}), whole.get("o", ""): whole}
    return {owner: content["n"] for owner, content in by_owner.items() if "c" in content}


def outdating(key: bytes, row: Row | None, numbers: Mapping[str, int]) -> Steps[PutWithTtl | None]:
    """Build a write that raises the stored `txnNumber` of one user above the one in `numbers`.

    Returns None once the row is above these numbers for all users. The caller repeats the call until then.
    """
    whole, _ = yield from _content(key, row)
    for owner, number in numbers.items():
        content, found = _of_owner(whole, owner)
        if content.get("n", -1) <= number < _NUMBER_MAX:
            return found._replace(number=number + 1, version=row.version if row is not None else 0).put(key)
    return None


def _of_owner(whole: Document, owner: str) -> tuple[Document, SessionRow]:
    """Split a decoded row into the fields of this user, and a SessionRow that has only the fields of other users."""
    if whole.get("o", owner) == owner:
        return whole, SessionRow(owner=owner, others={"x": whole["x"]} if "x" in whole else {})
    return whole.get("x", {}).get(owner, {}), SessionRow(owner=owner, others=whole, is_second=True)


def _content(key: bytes, row: Row | None) -> Steps[tuple[Document, int]]:
    value = row.value if row is not None else b""
    if is_header(value):  # if the row was replaced meanwhile, the commit finds another version
        value = (yield from complete_content(key, value)) or b""
    return exact_document(value) if value else {}, len(value)


def _keep(cache: dict[bytes, Any], key: bytes, value: object) -> None:
    cache.pop(key, None)
    cache[key] = value
    while len(cache) > limits.CACHED_SESSIONS:
        del cache[next(iter(cache))]


def _stored_error(error: DocumentError) -> Document:
    stored = {"code": error.code, "what": error.what, "details": dict(error.details)}
    if len(encode(stored)) <= _ERROR_BYTES_MAX:
        return stored
    return {"code": error.code, "what": error.what[: _ERROR_BYTES_MAX // 4], "details": {}}
