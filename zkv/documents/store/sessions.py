"""Retryable writes: the answers of a session to its last write lie in the same log entry as the write.

A driver repeats a write with the same number if it got no answer, perhaps through another gateway. The repetition then
finds the answers. Both attempts write the session's row on condition of its version, so only one can take effect.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store import limits, requests
from zkv.documents.store.bson_codec import decode, encode
from zkv.documents.store.keys import SESSION
from zkv.documents.store.large_values import is_header, read_pieces
from zkv.documents.store.requests import Steps

Answer = Mapping[str, Any]

TTL_S: Final = 1_800  # drivers end a session that was not used for this time

# Frequent answers have one byte, so that the answers to 1,000 statements stay small.
_OPEN: Final = 0
_FREQUENT: Final[tuple[Answer, ...]] = ({"n": 0}, {"n": 1}, {"n": 0, "nModified": 0}, {"n": 1, "nModified": 0})
_CODES: Final[tuple[Answer, ...]] = ({}, *_FREQUENT, {"n": 1, "nModified": 1})
_OTHER: Final = 255


class RetryId(NamedTuple):
    """The session and the number of a retryable write (`lsid`, `txnNumber`)."""

    session: bytes
    number: int


class SessionRow(NamedTuple):
    """What the session's row has in one bucket. `version` 0: there is no row.

    `codes`: one byte for each statement of the write; `answers`: those that have no code.
    """

    number: int = -1
    codes: bytes = b""
    answers: Mapping[str, Answer] = {}
    version: int = 0

    def answer(self, retry: RetryId, statement: int) -> Answer | None:
        """The answer to a statement that has taken effect. Raises DocumentError if the write is an old one."""
        if self.number > retry.number:
            what = f"Retryable write with txnNumber {retry.number} is prohibited: the session has {self.number}"
            raise DocumentError(what, Code.TransactionTooOld)
        if self.number < retry.number or statement >= len(self.codes):
            return None
        code = self.codes[statement]
        return self.answers[str(statement)] if code == _OTHER else _CODES[code] if code != _OPEN else None

    def with_answers(self, retry: RetryId, new: Mapping[int, Answer]) -> "SessionRow":
        """The row with further answers. Those to an older write are dropped."""
        is_same = self.number == retry.number
        codes = bytearray(self.codes if is_same else b"")
        answers = dict(self.answers) if is_same else {}
        for statement, answer in new.items():
            codes.extend(bytes(max(0, statement + 1 - len(codes))))
            codes[statement] = _CODES.index(answer) if answer in _CODES else _OTHER
            if codes[statement] == _OTHER:
                answers[str(statement)] = answer
        return SessionRow(retry.number, bytes(codes), answers, self.version)


class Sessions:
    """The rows of sessions as one client knows them. An old row only costs a further attempt."""

    def __init__(self) -> None:
        self._rows: dict[bytes, SessionRow] = {}

    def known(self, key: bytes) -> SessionRow:
        """The row that was written or read last."""
        return self._rows.get(key, SessionRow())

    def read(self, key: bytes) -> Steps[SessionRow]:
        """Read the row again, after a write has found another one."""
        row: Row | None = (yield requests.read_rows([key]))[key]
        found = SessionRow()
        value = row.value if row is not None else b""
        if is_header(value):
            value = (yield from read_pieces(key[: key.index(b"/") + 1], value)) or b""
        if row is not None and value:
            content = decode(value)
            found = SessionRow(content["n"], bytes(content["c"]), content.get("a", {}), row.version)
        self.learn(key, found)
        return found

    def forget(self, key: bytes) -> None:
        """The row was written, and its version is unknown."""
        self._rows.pop(key, None)

    def learn(self, key: bytes, row: SessionRow) -> None:
        """Keep the row for the next write of the session."""
        self._rows.pop(key, None)
        self._rows[key] = row
        if len(self._rows) > limits.CACHED_SESSIONS:
            del self._rows[next(iter(self._rows))]


def session_key(prefix: bytes, retry: RetryId) -> bytes:
    """The key of the session's row in a bucket."""
    return prefix + SESSION + retry.session


def put_session(key: bytes, row: SessionRow) -> PutWithTtl:
    """Store the row if it still has the version that `row` is based on."""
    content: dict[str, Any] = {"n": row.number, "c": row.codes}
    if row.answers:
        content["a"] = row.answers
    return PutWithTtl(key, encode(content), TTL_S * 1_000, row.version)
