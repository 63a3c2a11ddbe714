"""BSON bytes and the values that filters and updates work with."""

from collections.abc import Mapping
from typing import Any, Final

import bson
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.errors import InvalidBSON, InvalidDocument

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.sizes import check_result
from zkv.documents.store import limits

Document = dict[str, Any]
# A date outside of the years 1 to 9999 becomes DatetimeMS.
_OPTIONS: Final[CodecOptions[Document]] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_AUTO)


def decode(content: bytes) -> Document:
    """Decode a document. Raises DocumentError."""
    try:
        return bson.decode(content, _OPTIONS)
    except (InvalidBSON, RecursionError) as error:
        raise DocumentError(f"invalid BSON: {error}", Code.InvalidBSON) from error


def encode(document: Mapping[str, Any]) -> bytes:
    """Encode a document. Raises DocumentError."""
    try:
        return bson.encode(document, codec_options=_OPTIONS)
    except (InvalidDocument, OverflowError, RecursionError, TypeError, ValueError) as error:
        raise DocumentError(f"the document cannot be encoded as BSON: {error}", Code.InvalidBSON) from error


def encode_result(document: Mapping[str, Any]) -> bytes:
    """Encode a computed document, which can be far larger than its memory. Raises DocumentError."""
    return encode(check_result(document))


def require_size(content: bytes) -> None:
    """Raise DocumentError if the document is too large to store."""
    if len(content) > limits.DOCUMENT_BYTES_MAX:
        what = f"the document has {len(content)} bytes; the maximum is {limits.DOCUMENT_BYTES_MAX}"
        raise DocumentError(what, Code.BSONObjectTooLarge)
