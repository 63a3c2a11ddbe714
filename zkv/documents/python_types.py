"""Applies pymongo's CodecOptions to the arguments and results of the Python client.

The library `bson` does each conversion, so the store gets the values that a driver with these options would send.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

import bson
from bson.codec_options import CodecOptions
from bson.errors import InvalidBSON

from zkv.documents.errors import Code, DocumentError, UnsupportedArgument
from zkv.documents.store.layout.bson_codec import Document, decode, encode, encode_with
from zkv.errors import Effect

_SCALARS: Final = frozenset((str, int, float, bool, bytes, datetime, bson.ObjectId, type(None)))


class PythonTypes:
    """Converts between the values of a caller and those of the store. Without `options`, only patterns differ."""

    def __init__(self, options: "CodecOptions[Any] | None" = None) -> None:
        if options is not None:
            _require_supported(options)
        self._options = options

    @property
    def has_options(self) -> bool:
        """Whether the caller has given CodecOptions."""
        return self._options is not None

    def inserted(self, document: Mapping[str, Any]) -> bytes | Mapping[str, Any]:
        """Return a caller's document as `DocumentStore.insert` takes it. Raises DocumentError."""
        return document if self._options is None else encode_with(document, self._options)

    def given[T](self, value: T, searches: object = None) -> T:
        """Convert a caller's filter, update or other argument. Raises DocumentError.

        `searches` has the parts of the value in which a pattern can search strings. None stands for all.
        """
        if self._options is not None:
            value = decode(encode_with({"": value}, self._options))[""]
        else:
            with suppress(RecursionError):  # the store refuses such a value
                if _has_pattern((searches or value,)):  # the store searches only by a Regex, as a driver sends it
                    value = decode(encode({"": value}))[""]
        return value

    def returned[T](self, value: T, effect: Effect = "none") -> T:
        """Convert a result, which can have exact parts. Raises DocumentError with this `effect`."""
        converted: T = self.decode(encode({"": value}), effect)[""]
        return converted

    def details(self, details: Mapping[str, object]) -> Mapping[str, object]:
        """Convert the duplicate key in the details of an error. A failure to do so must not hide that error."""
        if self._options is not None and "keyValue" in details:
            with suppress(DocumentError):
                return {**details, "keyValue": self.returned(details["keyValue"])}
        return details

    def decode(self, content: bytes, effect: Effect = "none") -> Document:
        """Decode a result. Raises DocumentError with this `effect` if the options cannot represent a value."""
        if self._options is None:
            return decode(content)
        try:
            document: Document = bson.decode(content, self._options)
        except InvalidBSON as error:
            what = f"the result cannot be decoded with these codec_options: {error}"
            raise DocumentError(what, Code.InvalidBSON, effect=effect) from error
        return document


def _require_supported(options: object) -> None:
    if not isinstance(options, CodecOptions):
        what = f"codec_options must be a bson.CodecOptions, not {type(options).__name__}"
        raise DocumentError(what, Code.TypeMismatch)
    if options.document_class is not dict:
        raise UnsupportedArgument("codec_options supports no `document_class` but dict")
    if options.unicode_decode_error_handler not in ("strict", None):
        raise UnsupportedArgument("codec_options supports no `unicode_decode_error_handler` but strict")


DEFAULT_TYPES: Final = PythonTypes()


def _has_pattern(values: Iterable[Any]) -> bool:
    """Whether one of the values is or contains a result of `re.compile`."""
    for value in values:
        if type(value) in _SCALARS:
            continue
        if isinstance(value, (list, tuple)):
            inner: Iterable[Any] = value
        elif isinstance(value, (dict, Mapping)):
            inner = value.values()
        elif isinstance(value, re.Pattern):
            return True
        else:
            continue
        if not _SCALARS.issuperset(map(type, inner)) and _has_pattern(inner):
            return True
    return False
