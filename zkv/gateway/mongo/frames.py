"""Frames of the MongoDB wire protocol: parses requests and builds replies."""

from collections.abc import Mapping
from struct import Struct, error
from typing import Any, Final, NamedTuple

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.errors import BSONError

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import can_pause
from zkv.documents.store.layout import bson_pieces
from zkv.documents.store.layout.bson_codec import encode, encodes_to
from zkv.documents.store.layout.exact_bson import documents_in, with_bytes
from zkv.errors import BadFrame
from zkv.gateway.mongo import limits

OP_REPLY: Final = 1
OP_QUERY: Final = 2004
OP_MSG: Final = 2013

CHECKSUM_PRESENT: Final = 1
MORE_TO_COME: Final = 2
EXHAUST_ALLOWED: Final = 1 << 16
_REQUIRED_FLAGS: Final = 0xFFFF  # a receiver refuses unknown flags among these
_REFUSED_FLAGS: Final = _REQUIRED_FLAGS & ~(CHECKSUM_PRESENT | MORE_TO_COME)

HEADER: Final = Struct("<iiii")  # length, request id, id of the request that is answered, operation
_FLAGS: Final = Struct("<I")
_LENGTH: Final = Struct("<i")
_MESSAGE: Final = Struct("<iiiiIB")  # the header, flags, kind of the section
_LEGACY_REPLY: Final = Struct("<iiiiiqii")  # the header, flags, cursor, first document, number of documents
_AWAIT_CAPABLE: Final = 8
_EMPTY_DOCUMENT_BYTES: Final = 5
_WITH_VALUES: Final = (
    "findAndModify",
    "findandmodify",
    "aggregate",
)  # they can store values, so their exact bytes are kept
ENVELOPE_BYTES: Final = HEADER.size + _FLAGS.size

# Dates that Python cannot represent stay as they are. `tz_aware` is False: a date is milliseconds in UTC.
OPTIONS: Final[CodecOptions[dict[str, Any]]] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_AUTO)


class Request(NamedTuple):
    """One parsed command.

    `sequences` has the document sequences by field name: documents that a driver sends after the body, still as bytes.
    `is_legacy` says that the frame was an OP_QUERY.
    """

    id: int
    name: str
    body: dict[str, Any]
    sequences: Mapping[str, list[bytes]]
    flags: int
    is_legacy: bool = False

    @property
    def wants_reply(self) -> bool:
        """Whether the client reads a reply. It does not after an unacknowledged write."""
        return not self.flags & MORE_TO_COME


class InvalidCommand(Exception):
    """A complete frame whose content cannot be a command. The reply is an error; the connection stays open."""

    def __init__(self, cause: DocumentError) -> None:
        super().__init__(cause.what)
        self.cause = cause


def frame_length(buffer: bytes | bytearray, start: int) -> int:
    """The length of the frame at `start`, or 0 if its header is incomplete. Raises BadFrame."""
    if len(buffer) - start < HEADER.size:
        return 0
    length, _, _, operation = HEADER.unpack_from(buffer, start)
    if operation not in (OP_MSG, OP_QUERY):
        raise BadFrame(f"operation {operation} is not supported")
    if not HEADER.size < length <= limits.MESSAGE_BYTES_MAX:
        raise BadFrame(f"a frame of {length} bytes")
    return int(length)


def envelope_of(frame: bytes | bytearray) -> Request:
    """Return a Request with only the id and flags of a frame, which is enough to address an error reply.

    The first ENVELOPE_BYTES of the frame suffice.
    """
    _, request_id, _, operation = HEADER.unpack_from(frame)
    flags = int.from_bytes(frame[HEADER.size : ENVELOPE_BYTES], "little") if operation == OP_MSG else 0
    return Request(request_id, "", {}, {}, flags, is_legacy=operation == OP_QUERY)


def has_large_body(buffer: bytes | bytearray, length: int) -> bool:
    """Return whether the first frame of the buffer has a body so large that decoding it must pause.

    `length` is the size of that frame. Document sequences do not count, because the parser does not decode them. A
    large frame in which no body is found, such as an OP_QUERY, gives True.
    """
    if length <= bson_pieces.WHOLE_BYTES_MAX:
        return False
    at = ENVELOPE_BYTES if HEADER.unpack_from(buffer)[-1] == OP_MSG else length
    for _ in range(limits.SEQUENCES_MAX + 1):
        section_bytes = int.from_bytes(buffer[at + 1 : at + 1 + _LENGTH.size], "little")
        if at < length and buffer[at] == 0:
            return section_bytes > bson_pieces.WHOLE_BYTES_MAX
        at += 1 + section_bytes
    return True


def parse_request(frame: bytes) -> Request:
    """Parse a whole frame. Raises BadFrame, or InvalidCommand if only its documents are invalid."""
    _, request_id, _, operation = HEADER.unpack_from(frame)
    try:
        return (_parse_message if operation == OP_MSG else _parse_query)(frame, request_id)
    except (error, IndexError, ValueError) as cause:
        raise BadFrame(f"a section ends past the frame: {cause}") from cause
    except BSONError as cause:
        raise InvalidCommand(DocumentError(str(cause), Code.InvalidBSON)) from cause
    except DocumentError as cause:
        raise InvalidCommand(cause) from cause


def _parse_message(frame: bytes, request_id: int) -> Request:
    (flags,) = _FLAGS.unpack_from(frame, HEADER.size)
    if flags & _REFUSED_FLAGS:
        raise BadFrame(f"unknown flags {flags:#x}")
    end = len(frame) - (4 if flags & CHECKSUM_PRESENT else 0)
    at = ENVELOPE_BYTES
    body = b""
    sequences: dict[str, list[bytes]] = {}
    while at < end:
        kind = frame[at]
        (length,) = _LENGTH.unpack_from(frame, at + 1)
        section_end = at + 1 + length
        if length < _EMPTY_DOCUMENT_BYTES or section_end > end or kind > 1 or (kind == 0 and body):
            raise BadFrame(f"an invalid section of kind {kind} with {length} bytes")
        if kind == 0:
            body = frame[at + 1 : section_end]
        else:
            name_end = frame.index(0, at + 5, section_end)
            name = frame[at + 5 : name_end].decode()
            if name in sequences or len(sequences) >= limits.SEQUENCES_MAX:
                raise DocumentError(f"a repeated or surplus sequence of documents: {name[:100]}", Code.FailedToParse)
            sequences[name] = _split(frame, name_end + 1, section_end)
        at = section_end
    if not body:
        raise BadFrame("a message without a body")
    return _request(request_id, body, sequences, flags)


def _split(frame: bytes, at: int, end: int) -> list[bytes]:
    """Cut the document sequence from `at` to `end` into its documents, without decoding them.

    Raises BadFrame for a wrong length, and DocumentError for too many documents.
    """
    documents: list[bytes] = []
    while at < end:
        (length,) = _LENGTH.unpack_from(frame, at)
        if length < _EMPTY_DOCUMENT_BYTES or at + length > end:
            raise BadFrame(f"a document of {length} bytes in a sequence")
        if len(documents) >= limits.SEQUENCE_DOCUMENTS_MAX:
            what = f"Write batch sizes must be between 1 and {limits.WRITE_BATCH_MAX}. Got over {len(documents)}."
            raise DocumentError(what, Code.InvalidLength)
        documents.append(frame[at : at + length])
        at += length
    return documents


def _request(request_id: int, raw: bytes, sequences: dict[str, list[bytes]], flags: int) -> Request:
    body = _decoded(raw)
    name = next(iter(body), "")
    if name == "insert" and "documents" in body:
        if "documents" in sequences:
            raise DocumentError("BSON field 'insert.documents' is a duplicate field", 40413)
        # Bytes that were stored and read again are those that the client sent.
        sequences["documents"] = _raw_documents(raw, name, "documents")
        del body["documents"]
    elif name in _WITH_VALUES:
        body = with_bytes(body, raw)
    elif name == "update" and "updates" in body and not sequences and not encodes_to(body, raw):
        sequences["updates"] = _raw_documents(raw, name, "updates")
        del body["updates"]
    return Request(request_id, name, body, sequences, flags)


def _decoded(raw: bytes) -> dict[str, Any]:
    if len(raw) > limits.COMMAND_BYTES_MAX:
        what = f"the command has {len(raw)} bytes; the maximum is {limits.COMMAND_BYTES_MAX}"
        raise DocumentError(what, Code.BSONObjectTooLarge)
    if len(raw) > bson_pieces.WHOLE_BYTES_MAX and can_pause():
        return bson_pieces.decode_in_pieces(raw, OPTIONS)
    return bson.decode(raw, OPTIONS)


def _raw_documents(raw: bytes, name: str, field: str) -> list[bytes]:
    documents = documents_in(raw, field)
    if documents is None:
        raise DocumentError(f"the field '{name}.{field}' must be an array of documents", Code.TypeMismatch)
    return documents


def _parse_query(frame: bytes, request_id: int) -> Request:
    """Parse an OP_QUERY, the request format before MongoDB 3.6. Some drivers still use it for the handshake."""
    name_end = frame.index(0, HEADER.size + _FLAGS.size)
    namespace = frame[HEADER.size + _FLAGS.size : name_end].decode()
    database, _, collection = namespace.partition(".")
    if collection != "$cmd":
        raise BadFrame("queries of this form are not supported, only commands")
    start = name_end + 9  # after the numbers of documents to skip and to return
    (length,) = _LENGTH.unpack_from(frame, start)
    body = _decoded(frame[start : start + length])
    if isinstance(body.get("$query"), dict):
        body = body["$query"]
    body["$db"] = database
    return Request(request_id, next(iter(body)), body, {}, 0, is_legacy=True)


def encode_reply(reply: Mapping[str, Any], request: int, *, reply_id: int, flags: int = 0) -> bytes:
    """Encode a reply as an OP_MSG frame that answers the request with the id `request`."""
    body = encode(reply)
    return _MESSAGE.pack(_MESSAGE.size + len(body), reply_id, request, OP_MSG, flags, 0) + body


def encode_legacy_reply(reply: Mapping[str, Any], request: int, *, reply_id: int) -> bytes:
    """Encode a reply as an OP_REPLY frame that answers the OP_QUERY with the id `request`."""
    body = encode(reply)
    length = _LEGACY_REPLY.size + len(body)
    return _LEGACY_REPLY.pack(length, reply_id, request, OP_REPLY, _AWAIT_CAPABLE, 0, 0, 1) + body
