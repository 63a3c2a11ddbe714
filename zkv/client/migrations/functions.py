"""Makes a `Migration` of a program's function, which gets and sets Python values instead of those of BSON."""

import inspect
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

from bson import Binary, Decimal128

from zkv.client.models.shapes import ANY, Refused
from zkv.client.models.values import Times, Values
from zkv.documents.errors import DocumentError
from zkv.documents.meter import NotBrief
from zkv.documents.migrations import Migration, Rejected
from zkv.documents.python_types import PythonTypes
from zkv.documents.query import compile_filter
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.errors import InvalidRequest


def migration_of(
    filter: Mapping[str, Any], function: Callable[..., Any], types: PythonTypes, times: Times
) -> Migration:
    """Return the migration. If the collection has codec options, these decide the values. Raises InvalidRequest."""
    name = getattr(function, "__name__", type(function).__name__)
    if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
        raise InvalidRequest(f"{name} cannot be a migration", advice="use a plain `def` that changes its argument")

    def stored(given: Mapping[str, Any], place: str) -> Document:
        return types.given(dict(given)) if types.has_options else decode(encode(Values(times).store(given, ANY, place)))

    def change(before: Document) -> Document:
        try:
            document = types.returned(before) if types.has_options else _loaded(before, Values(times))
            result = function(document)
            if result is not None and result is not document:
                raise TypeError("a migration must change its argument in place, and return nothing")
            return stored(document, "document")
        except NotBrief:
            raise
        except Exception as error:
            what = f"{error}; {error.advice}" if isinstance(error, Refused) else f"{type(error).__name__}: {error}"
            raise Rejected(f"{name} fails", what) from error

    try:
        query = stored(filter, "filter")
        compile_filter(query)
    except (Refused, DocumentError) as error:
        raise InvalidRequest(f"the filter of the migration {name} is invalid: {error}") from error
    return Migration(name, query, change)


def _loaded(stored: Any, values: Values) -> Any:
    """Return a copy with Python values. An Int64 stays one, so that an untouched field keeps its type."""
    if isinstance(stored, dict):
        return {name: _loaded(one, values) for name, one in stored.items()}
    if isinstance(stored, list):
        return [_loaded(one, values) for one in stored]
    return values.load(stored, ANY) if isinstance(stored, datetime | Decimal128 | Binary) else stored
