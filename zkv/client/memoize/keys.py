"""The keys of memoized calls: the function's name and a digest of its arguments, equal in every process."""

import inspect
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from enum import EnumType
from functools import lru_cache
from hashlib import blake2b
from inspect import Parameter
from itertools import chain, count, product
from math import prod
from typing import Any, Final, TypeAlias

from zkv import limits
from zkv.client.memoize.arguments import id_as_text, text_of, written
from zkv.client.memoize.equal_values import USUAL, common_text, usual_form
from zkv.client.memoize.names import FunctionName, function_name
from zkv.client.memoize.signatures import TAKEN, VARIADIC, declared_by, positional_names
from zkv.client.memoize.spellings import spellings_of
from zkv.core.client.codecs.annotations import signature_of
from zkv.core.client.operations import key_bytes
from zkv.core.formats import apps
from zkv.errors import InvalidRequest

_Named: TypeAlias = Mapping[str, object]
_Reading: TypeAlias = dict[str, Any]  # by parameter: its index or indexes in (*args, *keyword values, *defaults)
_FIRST_TAKEN: Final = TAKEN + "0"


class CallKeys:
    """Makes the keys of one function. Raises InvalidRequest if the function cannot be memoized with these options.

    A call has a key for each of its readings. Its result depends on all these rows, and an invalidation deletes them.
    All forms of a call (by position, by keyword, with defaults) have the true reading in common, and so one key.
    A reading has a second key without its defaults, which stays the same if the function gains an optional parameter.
    An invalidation also deletes the keys that the call has with other spellings of its ids, such as "7" for 7.
    An int that is annotated as `int` needs none, which keeps most invalidations at one key: a call that passes "7"
    there has the key of 7 too. A text does not show its enum, so a call with an enum also has the key of that text.
    A call also has the key of its `equal_values`, and each key under the further `names` of its function.
    """

    def __init__(
        self, function: Callable[..., object], name: str | None, *, app: str = "", ignore: Iterable[str] = ()
    ) -> None:
        if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidRequest(f"memoize needs a function that returns its result, not {function!r}")
        if next(iter(signature_of(function).parameters), None) in ("self", "cls"):
            raise InvalidRequest("a method cannot be memoized", advice="memoize a function, and call it in the method")
        declared = declared_by(function)
        self._is_exact = declared.is_exact
        self._signatures = declared.readings()
        self._shifted = declared.shifted()
        self._parameters = declared.signature.parameters
        self._positional = positional_names(declared.signature)
        self._takes_keywords = any(one.kind is Parameter.VAR_KEYWORD for one in self._parameters.values())
        self._defaults = {name: one.default for name, one in self._parameters.items() if one.default is not one.empty}
        self.names, self.state, self.old_state = function_name(function) if name is None else FunctionName((name,))
        self.name = self.names[0]
        self.app = app
        self.unstored = self.with_suffix(":" + "?" * 40)  # no row has this key; making it refuses a long name
        self.prefix, _, self._after = self.unstored.rpartition(b"?" * 40)
        self.prefixes = [self.with_suffix(":?", one).rpartition(b"?")[0] for one in self.names]
        self._readings = lru_cache(256)(self._find_readings)
        if isinstance(ignore, str | bytes) or not isinstance(ignore, Iterable):
            raise InvalidRequest(f"ignore must be a list of parameter names, not {ignore!r}")
        self._ignored = {self._parameter(one, "ignore").name for one in ignore}
        self._integers = [
            name
            for name, one in self._parameters.items()
            if self._is_exact
            and one.annotation in (int, "int")
            and one.kind not in VARIADIC
            and name not in self._ignored
        ]
        self._places = lru_cache(256)(self._find_places)
        # The positions that certainly have ignored arguments. A call that fills one needs only its declared reading.
        certain = self._positional if declared.keeps_positions else []
        self._skipped = [at for at, name in enumerate(certain) if name in self._ignored]
        self._default_texts = {name: text_of(self._defaults[name]) for name in self._defaults.keys() - self._ignored}
        self._default_texts |= {ascii(name): text for name, text in self._default_texts.items()}  # see `_as_spelled`
        self._default_spellings = {
            name: {
                text_of(one, write) for one in spellings_of(self._defaults[name]) for write in (written, common_text)
            }
            for name in self._defaults.keys() - self._ignored
        }
        self._default_spellings |= {ascii(name): texts for name, texts in self._default_spellings.items()}
        # A wrapper that takes leading arguments for itself passes each other one to an earlier parameter.
        may_shift = not (declared.is_exact or declared.keeps_positions)
        self._shifted_defaults = [self._default_texts.get(name) for name in self._positional if may_shift]

    def of_call(self, args: tuple[object, ...], kwargs: _Named) -> tuple[bytes, ...]:
        """Return the keys of a call, beginning with that of its result. The call may omit ignored arguments.

        Raises TypeError as the call would, and InvalidRequest for an unstable argument. If only some readings ignore
        that argument, the call may be right but cannot be identified, and `unstored` is among its keys.
        """
        keys = self._keys_of(self._needed_readings(args, kwargs), args, kwargs)
        return self._with_shorter(keys, args, kwargs) if self._shifted_defaults else keys

    def _with_shorter(self, keys: tuple[bytes, ...], args: tuple[object, ...], kwargs: _Named) -> tuple[bytes, ...]:
        """Add the keys of the call without those last arguments that are defaults if a wrapper shifts them."""
        shorter = args
        while shorter and (text := text_of(shorter[-1])) and text in self._shifted_defaults[: len(shorter) - 1]:
            shorter = shorter[:-1]
            further = self._keys_of(self._readings(len(shorter), *kwargs), shorter, kwargs)
            keys += tuple([key for key in further if key != self.unstored])
        return tuple(dict.fromkeys(keys))

    def _needed_readings(self, args: tuple[object, ...], kwargs: _Named) -> list[_Reading]:
        readings = self._readings(len(args), *kwargs)
        return readings[:1] if self._skipped and self._skipped[0] < len(args) else readings

    def _keys_of(self, readings: list[_Reading], args: tuple[object, ...], kwargs: _Named) -> tuple[bytes, ...]:
        values, defaults, keys = (*args, *kwargs.values(), *self._defaults.values()), self._default_spellings, []
        plain = self._plain(values, readings[0])
        is_usual = USUAL.issuperset(map(type, values))
        for reading in readings:
            texts = {name: text_of(_taken(values, place)) for name, place in reading.items()}
            if (key := self._key(texts)) == self.unstored and _FIRST_TAKEN in reading:
                continue  # the argument is ignored, or else the other readings refuse it too
            keys.append(key)
            if defaults and key != self.unstored:
                keys.append(self._without_defaults(texts))
            if plain and key != self.unstored:
                keys.append(self._without_defaults({name: text_of(_taken(plain, at)) for name, at in reading.items()}))
            if not is_usual and key != self.unstored:
                common = {name: text_of(_taken(plain or values, at), common_text) for name, at in reading.items()}
                keys.append(self._without_defaults(common) if common != texts else key)
        if keys.count(self.unstored) == len(keys):
            for name, place in readings[0].items():
                self._written(name, _taken(values, place))
        for prefix in self.prefixes[1:]:
            keys += [prefix + key.removeprefix(self.prefix) for key in keys if key != self.unstored]
        return tuple(dict.fromkeys(keys))

    def _plain(self, values: tuple[object, ...], reading: _Reading) -> tuple[object, ...]:
        """Return the values in a spelling that each invalidation covers, or () if they have one already."""
        other: dict[int, object] = {}
        for at, value in enumerate(values):
            if isinstance(type(value), EnumType):  # an ignored proxy would run code for `isinstance(value, Enum)`
                other[at] = id_as_text(value)
        for name in self._integers:
            if type(value := values[reading[name]]) is not int:
                other.update([(reading[name], one) for one in spellings_of(value) if type(one) is int])
        return tuple([one if other.get(at) is None else other[at] for at, one in enumerate(values)]) if other else ()

    def _without_defaults(self, texts: dict[str, str]) -> bytes:
        defaults = self._default_spellings
        return self._key({name: text for name, text in texts.items() if text not in defaults.get(name, ())})

    def form(self, args: tuple[object, ...], kwargs: _Named) -> str:
        """Return what a wrapper can see of a call beyond its key. That is "" if all arguments are positional."""
        if self._is_exact or not (kwargs or self._ignored or len(args) != len(self._positional)):
            return ""
        if not self._ignored:
            return f"{len(args)} {sorted(kwargs)}"
        # A wrapper that shifts the arguments can put one that counts at the position of an ignored parameter.
        texts = ["" if at in self._skipped else text_of(value) for at, value in enumerate(args)]
        return f"{texts} {sorted(kwargs.keys() - self._ignored)}"

    def beside(self, key: bytes, label: bytes) -> bytes:
        """Return the key for the result of a call whose own row is taken."""
        return self._key({"beside": (key + label).hex()})

    def to_invalidate(self, args: tuple[object, ...], kwargs: _Named) -> list[bytes]:
        """Return the keys of all readings of a call, also of those that `of_call` does not need, in all spellings."""
        readings = self._readings(len(args), *kwargs)
        ignored, integers = self._places(len(args), *kwargs)
        choices = {
            at: spellings
            for at, value in enumerate((*args, *kwargs.values()))
            if not (at in ignored or (at in integers and type(value) is int)) and (spellings := spellings_of(value))[1:]
        }
        if prod(map(len, choices.values())) > limits.ID_COMBINATIONS_MAX:
            what = f"this call of {self.name} has too many ids to invalidate each as a number and as a text"
            raise InvalidRequest(what, advice="annotate its numbers as `int`, or use `invalidate_group`")
        keys: tuple[bytes, ...] = ()
        for values in product(*choices.values()):
            call = _replaced(args, kwargs, dict(zip(choices, values, strict=True))) if values else (args, kwargs)
            own = self._keys_of(readings, *call)
            keys += self._with_shorter(own, *call) if self._shifted_defaults else own
        return [key for key in dict.fromkeys(keys) if key != self.unstored]

    def _find_places(self, length: int, *keywords: str) -> tuple[set[int], set[int]]:
        """Return the indexes of the arguments that are part of no key, and of those that are annotated as `int`."""
        readings, ignored = self._readings(length, *keywords), {*range(length + len(keywords))}
        for place in chain.from_iterable(reading.values() for reading in readings):
            ignored -= {place} if type(place) is int else {*(place if type(place) is tuple else place.values())}
        return ignored, {readings[0][name] for name in self._integers}

    def is_of_call(self, key: bytes) -> bool:
        """Whether a key with one of the `prefixes` is of this function. Other keys can begin alike."""
        return any(re.fullmatch(b"[0-9a-f]{40}" + self._after, key.removeprefix(one)) for one in self.prefixes)

    def require_parameter(self, parameter: str, option: str) -> None:
        """Raise InvalidRequest, which names `option`, unless this parameter has one value and is part of the key."""
        if self._parameter(parameter, option).kind in VARIADIC or parameter in self._ignored:
            what = f"{option} cannot use the parameter {parameter} of {self.name}: it is ignored, *args or **kwargs"
            raise InvalidRequest(what, advice="name another parameter")

    def values_of(self, parameter: str, args: tuple[object, ...], kwargs: _Named) -> list[Any]:
        """Return the values that a parameter has in the readings of a call that `of_call` has accepted."""
        values, readings = (*args, *kwargs.values(), *self._defaults.values()), self._needed_readings(args, kwargs)
        return [*filter(text_of, [values[reading[parameter]] for reading in readings if parameter in reading])]

    def digests(self, parameter: str, value: object) -> list[str]:
        """Return the digest of a group's value, and that of its `equal_values` if it differs.

        An id has the group of its text, which a URL or a job may carry.
        """
        own, usual = (one if (text := id_as_text(one)) is None else text for one in (value, usual_form(value)))
        texts = dict.fromkeys([self._written(parameter, own), common_text(usual)])
        return [blake2b(f"{parameter}={text}".encode(), digest_size=20).hexdigest() for text in texts]

    def _parameter(self, name: object, option: str) -> Parameter:
        if not isinstance(name, str) or name not in self._parameters:
            what = f"{option} names {name!r}, which is not a parameter of {self.name}"
            raise InvalidRequest(what, advice=f"its parameters are ({', '.join(self._parameters)})")
        return self._parameters[name]

    def _find_readings(self, length: int, *keywords: str) -> list[_Reading]:
        """Bind a form to each signature that fits. `length` is the number of its positional arguments."""
        named = dict(zip(keywords, count(length)))
        defaults = dict(zip(self._defaults, count(length + len(named))))
        # A wrapper can have keywords of its own, and can replace a default without a key, such as `Depends(connect)`.
        known = {n: at for n, at in named.items() if self._is_exact or self._takes_keywords or n in self._parameters}
        further = self._as_spelled((), {name: at for name, at in named.items() if name not in known})
        replaced = [at for name, at in defaults.items() if not (self._is_exact or self._default_texts.get(name))]
        readings: list[_Reading] = []
        for signature in self._signatures:
            try:
                bound = signature.bind_partial(*range(length), **known)
            except TypeError:
                if self._is_exact:
                    raise
                continue
            bound.arguments = defaults | bound.arguments
            bound.apply_defaults()  # also orders the arguments
            if self._is_exact and (missing := self._parameters.keys() - bound.arguments.keys() - self._ignored):
                raise TypeError(f"missing a required argument: {min(missing)!r}")
            readings.append(self._kept(bound.arguments, replaced) | further)
        # A call that does not fit the declared signature also has the key of its arguments as it spells them.
        if not readings or not (self._ignored or readings[0].keys() == self._parameters.keys()):
            readings.append(self._as_spelled(range(length), named))
        for signature in self._shifted:
            with suppress(TypeError):
                bound = signature.bind_partial(*range(length), **known)
                bound.arguments = defaults | bound.arguments
                bound.apply_defaults()
                if signature.parameters.keys() <= bound.arguments.keys() | self._ignored:
                    readings.append(self._kept(bound.arguments, replaced) | further)
        return [reading for index, reading in enumerate(readings) if reading not in readings[:index]]

    def _kept(self, places: _Reading, replaced: list[int]) -> _Reading:
        return {name: at for name, at in places.items() if name not in self._ignored and at not in replaced}

    def _as_spelled(self, args: Iterable[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        by_position = dict(zip(chain(self._positional, map(str, count())), args, strict=False))
        return by_position | {ascii(name): kwargs[name] for name in sorted(kwargs)}

    def _key(self, texts: dict[str, str]) -> bytes:
        digest = blake2b(",".join(map("=".join, texts.items())).encode(), digest_size=20).hexdigest()
        return self.prefix + digest.encode() + self._after if all(texts.values()) else self.unstored

    def with_suffix(self, suffix: str, name: str = "") -> bytes:
        """Return a key of this function. The suffix begins with ":" for a call, and with "#" for a generation."""
        key = key_bytes(f"{name or self.name}{suffix}")
        return key_bytes(apps.result_key(self.app, key)) if self.app else key

    def _written(self, name: str, value: object) -> str:
        try:
            return written(value)
        except (TypeError, RecursionError) as error:
            what = f"the argument {name} of {self.name} cannot be part of a cache key: {error}"
            advice = "pass a value that identifies it, such as its id, or `ignore` it if no result depends on it"
            raise InvalidRequest(what, advice=advice) from None


def _taken(values: tuple[object, ...], place: Any) -> object:
    if type(place) is int:
        return values[place]
    return tuple(values[at] for at in place) if type(place) is tuple else {n: values[at] for n, at in place.items()}


def _replaced(args: tuple[object, ...], kwargs: _Named, new: Mapping[int, object]) -> tuple[tuple[object, ...], _Named]:
    values = [new.get(at, value) for at, value in enumerate((*args, *kwargs.values()))]
    return tuple(values[: len(args)]), dict(zip(kwargs, values[len(args) :], strict=True))
