"""Converts the arguments and the result of a task to bytes and back, by the annotations of its function.

A call is stored as JSON with the names of its arguments. So a later version of the function can reorder its
parameters, and add some with defaults.
"""

import dis
import inspect
from collections.abc import Callable, Collection
from inspect import Parameter
from itertools import pairwise
from types import GenericAlias, NoneType, SimpleNamespace
from typing import Any, Final, NamedTuple, get_type_hints

import msgspec

from zkv.client.tasks.unset_fields import Unset, mark_unset, unset_fields
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.core.client.codecs.dropped_fields import WITHOUT_FIELDS, DroppedFields
from zkv.core.client.codecs.noted_values import Noted, joined, split
from zkv.core.client.codecs.object_state import parts_of
from zkv.core.client.codecs.types import needs_pydantic, require_new_pydantic
from zkv.core.client.codecs.validation import reachable
from zkv.core.client.codecs.value_codec import ValueCodec
from zkv.core.formats import apps
from zkv.core.formats.tasks import NOTES
from zkv.errors import CodecError, InvalidRequest

_VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


class Call(NamedTuple):
    """The arguments of a job, the headers of the trace in which it was queued, and the digits before its id."""

    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    trace: dict[str, str]
    id_prefix: str = ""


class _StoredCall(msgspec.Struct, omit_defaults=True):
    args: dict[str, msgspec.Raw] = {}
    trace: dict[str, str] = {}
    unset: Unset = {}
    declared: dict[str, msgspec.Raw] = {}  # the `description` of each argument that is an object or an array
    id_prefix: str = ""  # only beside NOTES, since a worker that ignores it would show the job under another id


_DECODER: Final = msgspec.json.Decoder(_StoredCall)
_NOTES_DECODER: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


class WouldDrop(InvalidRequest):
    """A job has an argument, or a field in one, that this version of its task does not read."""


def _would_drop(what: str, name: str) -> WouldDrop:
    advice = f'run a worker of the release that queued the job, cancel the job, or give the task may_drop=["{name}"]'
    return WouldDrop(f"{what} {name}", advice=advice)


class _Part:
    """One argument, or the result. Its errors name it."""

    def __init__(self, name: str, kind: Any, may_drop: Collection[str] = ()) -> None:
        self._name = name
        self._has_fields = kind not in WITHOUT_FIELDS
        self._dropped = DroppedFields(kind, may_drop)
        if needs_pydantic(kind):
            require_new_pydantic()
        try:
            self._codec = ValueCodec[Any](apps.TABLE, "json" if kind in (Any, object) else kind)
        except InvalidRequest as error:
            advice = "annotate it with a type that JSON can hold, such as a dataclass or a pydantic model"
            raise InvalidRequest(f"{name} cannot be stored: {error.what}", advice=advice) from error

    def encode(self, value: object, *, keeps_unset: bool = False) -> bytes:
        try:
            data = self._codec.encode(b"", value, keeps_unset=keeps_unset)
        except CodecError as error:
            what = f"{self._name} cannot be stored: {error.__cause__}"
            advice = "give it a value of its annotated type that JSON returns unchanged, or pass the fields themselves"
            if any(
                hasattr(one, "get_secret_value") for one in reachable(value, lambda one: dict(parts_of(one)).values())
            ):
                advice = "a job is not encrypted: let the task look up the secret, or pass `get_secret_value()` as text"
            raise CodecError(what, advice=advice) from error.__cause__
        if type(data) is Noted and isinstance(data.old, CodecError):
            data.old = CodecError(f"{self._name} cannot be stored: {data.old.what}")
        return data

    def description(self, data: bytes) -> bytes:
        return self._dropped.description if data.startswith((b"{", b"[")) else b""

    def decode(self, data: bytes) -> Any:
        try:
            return self._codec.decode(b"", data)
        except CodecError as error:
            what = f"{self._name} cannot be read: {error.__cause__}"
            raise CodecError(
                what, advice="change its type annotation so that it also accepts the stored value"
            ) from error.__cause__

    def require_all_fields(self, data: bytes, value: object, description: bytes) -> None:
        if self._has_fields and (field := self._dropped.first(data, value, description)) is not None:
            raise _would_drop(f"{self._name} would lose the field", field)


class TaskSignature:
    """The parameters of a task. `transaction` is the class of the first one, if the worker passes it a transaction.

    Raises NameError if an annotation names a type that is not defined yet, and InvalidRequest if it cannot be stored.
    """

    def __init__(self, name: str, function: Callable[..., Any], may_drop: Collection[str] = ()) -> None:
        self._name = name
        self._may_drop = may_drop
        signature, hints = _declared(function)
        parameters = list(signature.parameters.values())
        self.transaction: type[Transaction | AsyncTransaction] | None = None
        if parameters and hints.get(parameters[0].name) in (Transaction, AsyncTransaction):
            self.transaction = hints[parameters.pop(0).name]
        self._signature = signature.replace(parameters=parameters)
        self._parts = {one.name: self._part(one, hints.get(one.name, Any)) for one in parameters}
        self._with_models = [one.name for one in parameters if needs_pydantic(hints.get(one.name))]
        self.required = [one.name for one in parameters if one.default is one.empty and one.kind not in _VARIADIC]
        self.is_variadic = any(one.kind in _VARIADIC for one in parameters)
        self._positional = [one.name for one in parameters if one.kind <= Parameter.POSITIONAL_OR_KEYWORD]
        self._result = _Part(f"the result of task {name}", hints.get("return", Any))
        self.has_result = hints["return"] is not NoneType if "return" in hints else _returns_a_value(function)

    def encode(self, call: Call) -> bytes:
        """Return the stored form of a call, which can be `Noted`.

        Raises InvalidRequest if an argument is missing, unknown or wrong.
        """
        given = self._bound(call).arguments
        args, declared, notes, refusal = {}, {}, {}, None
        for name, value in given.items():
            part = self._parts[name]
            if type(data := part.encode(value)) is Noted:
                refusal = data.old if isinstance(data.old, CodecError) else refusal
                data, own = split(data)
                notes[name] = msgspec.Raw(own)
            args[name] = msgspec.Raw(data)
            if description := part.description(data):
                declared[name] = msgspec.Raw(description)
        unset = unset_fields({name: given.get(name) for name in self._with_models}) if self._with_models else {}
        old = msgspec.json.encode(_StoredCall(args, call.trace, unset, declared))
        if not notes and not call.id_prefix:
            return old
        args[NOTES] = msgspec.Raw(msgspec.json.encode(notes))
        new = msgspec.json.encode(_StoredCall(args, call.trace, unset, declared, call.id_prefix))
        return Noted.of(new, refusal or old)

    def decode(self, data: bytes, *, checks_fields: bool = True) -> Call:
        """Return a stored call. The job of a schedule has no data. Raises CodecError and WouldDrop."""
        stored = _DECODER.decode(data or b"{}")
        notes = _NOTES_DECODER.decode(stored.args.pop(NOTES)) if NOTES in stored.args else {}
        if unknown := stored.args.keys() - self._parts.keys():
            if refused := unknown.difference(self._may_drop):
                raise _would_drop(f"task {self._name} has no parameter", min(refused))
            stored.args = {name: raw for name, raw in stored.args.items() if name not in unknown}
        values: Any = {}
        for name, raw in stored.args.items():
            part, argument = self._parts[name], bytes(raw)
            values[name] = part.decode(joined(argument, bytes(notes[name])) if name in notes else argument)
            if checks_fields:
                part.require_all_fields(argument, values[name], bytes(stored.declared.get(name, b"")))
        if stored.unset:
            mark_unset(values, stored.unset)
        if list(values) == self._positional:
            return Call(tuple(values.values()), {}, stored.trace, stored.id_prefix)
        bound = inspect.BoundArguments(self._signature, values)
        return Call(bound.args, bound.kwargs, stored.trace, stored.id_prefix)

    def with_defaults(self, call: Call) -> Call:
        """Return the call with all of its arguments, and by position where that is possible."""
        bound = self._bound(call)
        bound.apply_defaults()
        return Call(bound.args, bound.kwargs, call.trace)

    def blank_call(self) -> Call:
        """Return a call in the form of `with_defaults`, with None for each argument that is not variadic."""
        keywords = [one.name for one in self._signature.parameters.values() if one.kind is Parameter.KEYWORD_ONLY]
        return Call((None,) * len(self._positional), dict.fromkeys(keywords), {})

    def encode_result(self, value: object) -> bytes | None:
        """Return the stored form of a result, which can be `Noted`, or None if the task has none. Raises CodecError."""
        return None if value is None and not self.has_result else self._result.encode(value, keeps_unset=True)

    def decode_result(self, data: bytes | None) -> Any:
        """Return a stored result. Raises CodecError."""
        return self._result.decode(data) if data else None

    def _bound(self, call: Call) -> inspect.BoundArguments:
        try:
            return self._signature.bind(*call.args, **call.kwargs)
        except TypeError as error:
            what = f"task {self._name} cannot be called with these arguments: {error}"
            raise InvalidRequest(what, advice=f"its parameters are {self._signature}") from None

    def _part(self, parameter: Parameter, kind: Any) -> _Part:
        name = f"argument {parameter.name} of task {self._name}"
        if kind in (Transaction, AsyncTransaction):
            raise InvalidRequest(f"{name} is a transaction", advice="make it the first parameter")
        if parameter.kind is Parameter.VAR_POSITIONAL:
            kind = GenericAlias(tuple, (kind, ...))
        elif parameter.kind is Parameter.VAR_KEYWORD:
            kind = GenericAlias(dict, (str, kind))
        return _Part(name, kind, self._may_drop)


def _declared(function: Callable[..., Any]) -> tuple[inspect.Signature, dict[str, Any]]:
    """Return the parameters that a caller must give, and their types.

    They are those of the outermost wrapper that names its parameters, because a decorator can supply an argument.
    """
    signature = inspect.signature(inspect.unwrap(function, stop=_names_its_parameters), follow_wrapped=False)
    written = {name: one.annotation for name, one in signature.parameters.items()}
    written["return"] = signature.return_annotation
    annotated = SimpleNamespace(__annotations__={n: kind for n, kind in written.items() if kind is not Parameter.empty})
    inner = inspect.unwrap(function)
    names = getattr(getattr(inner, "func", inner), "__globals__", {})  # `func` is that of a partial
    return signature, get_type_hints(annotated, names, include_extras=True)


def _returns_a_value(function: Callable[..., Any]) -> bool:
    """Whether a function without a return annotation has a `return` of anything but None."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None:
        return True
    for before, step in pairwise(dis.get_instructions(code)):
        follows_none = before.opname == "LOAD_CONST" and before.argval is None and not step.is_jump_target
        if step.opname == "RETURN_VALUE" and not follows_none:
            return True
    return False


def _names_its_parameters(wrapper: Callable[..., Any]) -> bool:
    if hasattr(wrapper, "__signature__"):
        return True
    return inspect.isfunction(wrapper) and not wrapper.__code__.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS)
