"""Converts between BSON bytes and the Python values that filters and updates work with."""

from collections.abc import Mapping
from typing import Any, Final

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.errors import InvalidBSON, InvalidDocument

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import can_pause, each
from zkv.documents.scalars.sizes import check_result
from zkv.documents.store.layout import bson_pieces
from zkv.documents.store.layout.bson_pieces import ARRAY_TYPE as ARRAY_TYPE
from zkv.documents.store.layout.bson_pieces import OBJECT_TYPE as OBJECT_TYPE
from zkv.documents.store.layout.bson_pieces import enclosed as enclosed
from zkv.documents.values.order import Verbatim

Document = dict[str, Any]
# A date outside of the years 1 to 9999 becomes DatetimeMS.
_OPTIONS: Final[CodecOptions[Document]] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_AUTO)
_UNENCODABLE: Final = (InvalidDocument, OverflowError, RecursionError, TypeError, ValueError)
_NO_UUIDS: Final = (
    "a UUID needs `client.documents(name, codec_options=bson.CodecOptions(uuid_representation=bson.binary.STANDARD))`"
)


class Repeated(str):
    """A field name that occurs again later in the same BSON object.

    It is not equal to any ordinary string. So a dict can hold all occurrences of the name, and a path finds the last
    one.
    """

    occurrence: int

    def __new__(cls, name: str, occurrence: int) -> "Repeated":
        """Create the name with `occurrence`, a number that distinguishes it from other fields with the same name."""
        made = super().__new__(cls, name)
        made.occurrence = occurrence
        return made

    def __getnewargs__(self) -> tuple[str, int]:  # type: ignore[override]  # as `__new__` takes them
        return self[:], self.occurrence

    def __hash__(self) -> int:
        return hash((self[:], self.occurrence))

    def __eq__(self, other: object) -> bool:
        return type(other) is Repeated and (self[:], self.occurrence) == (other[:], other.occurrence)


def decode(content: bytes) -> Document:
    """Decode BSON to a dict. Raises DocumentError. On an event loop, a large document lets others run meanwhile."""
    try:
        if len(content) > bson_pieces.WHOLE_BYTES_MAX and can_pause():
            return bson_pieces.decode_in_pieces(content, _OPTIONS)
        return bson.decode(content, _OPTIONS)
    except (InvalidBSON, RecursionError) as error:
        raise _invalid(error) from error


def decode_joined(contents: bytes) -> list[Document]:
    """Decode the concatenated BSON of several small documents in one call, without ticks. Raises DocumentError."""
    try:
        return bson.decode_all(contents, _OPTIONS)
    except (InvalidBSON, RecursionError) as error:
        raise _invalid(error) from error


def encodes_to(decoded: Document, content: bytes) -> bool:
    """Whether the result of `decode(content)` surely encodes to the same bytes. Raises DocumentError."""
    if len(content) <= bson_pieces.WHOLE_BYTES_MAX or not can_pause():
        return encode(decoded) == content
    try:
        return bson_pieces.survives_decoding(content, _OPTIONS)
    except (InvalidBSON, *_UNENCODABLE) as error:
        raise _unencodable(error) from error


def encode(document: Mapping[str, Any]) -> bytes:
    """Encode a document, which may have `Verbatim` values. Raises DocumentError.

    A field with a `Repeated` name is kept only if a later field has the same name as an ordinary string. Otherwise it
    would become the last occurrence, and paths would find its hidden value.
    """
    try:
        return bson.encode(document, codec_options=_OPTIONS)
    except InvalidDocument:
        return _encode_fields(document, keeps_all=False)
    except _UNENCODABLE as error:
        raise _unencodable(error) from error


def encode_with(document: Mapping[str, Any], options: "CodecOptions[Any]") -> bytes:
    """Encode a document of the Python client by that client's options. Raises DocumentError."""
    try:
        return bson.encode(document, codec_options=options)
    except _UNENCODABLE as error:
        raise _unencodable(error) from error


def encode_exactly(document: Mapping[str, Any]) -> bytes:
    """Encode all fields of a document in their order, including repeated names. Raises DocumentError."""
    return _encode_fields(document, keeps_all=True)


def element(name: str, value: Any, *, keeps_all: bool = True) -> bytes:
    """Encode one BSON field: its type byte, name and value. Raises DocumentError.

    Without `keeps_all`, a nested field with a `Repeated` name is kept only if a later field has the same ordinary name.
    """
    try:
        if isinstance(value, Verbatim):
            kind, content = value.kind, value.content
        elif isinstance(value, dict):
            kind, content = OBJECT_TYPE, _encode_fields(value, keeps_all=keeps_all)
        elif isinstance(value, list):
            items = {str(place): item for place, item in enumerate(each(value))}
            kind, content = ARRAY_TYPE, _encode_fields(items, keeps_all=keeps_all)
        else:
            return bson.encode({name: value}, codec_options=_OPTIONS)[4:-1]
        return bytes([kind]) + bson.encode({name: None})[5:-1] + content
    except _UNENCODABLE as error:
        raise _unencodable(error) from error


def encode_result(document: Mapping[str, Any]) -> bytes:
    """Check the limits of a computed document, and encode it. Raises DocumentError.

    The check comes first because the BSON can be far larger than the document is in memory, where values are shared.
    """
    return encode(check_result(document))


def _encode_fields(document: Mapping[str, Any], *, keeps_all: bool) -> bytes:
    fields: list[bytes] = []
    later: set[str] = set()
    for name, value in each([*document.items()][::-1]):
        if keeps_all or type(name) is not Repeated or name[:] in later:
            fields.append(element(name, value, keeps_all=keeps_all))
        later.add(name)
    return enclosed(b"".join(reversed(fields)))


def _invalid(error: Exception) -> DocumentError:
    return DocumentError(f"invalid BSON: {error}", Code.InvalidBSON)


def _unencodable(error: Exception) -> DocumentError:
    reason = _NO_UUIDS if "UuidRepresentation.UNSPECIFIED" in str(error) else error
    return DocumentError(f"the document cannot be encoded as BSON: {reason}", Code.InvalidBSON)
