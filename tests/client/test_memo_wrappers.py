"""Calls with different results never share a key and form, whatever the wrappers and the arguments hold."""

import logging
import random
from collections import namedtuple
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import cache, partial, update_wrapper, wraps
from hashlib import sha256
from itertools import product
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pytest
from bson import ObjectId
from pydantic import BaseModel, validate_call

import zkv
from zkv.client.memoize.group_keys import GroupKeys
from zkv.client.memoize.keys import CallKeys


def logged(function: Any) -> Any:
    calls = []

    @wraps(function)
    def wrapper(*args: object, **kwargs: object) -> object:
        calls.append(function.__name__)
        logging.getLogger(__name__).debug("%s %s", args, kwargs)
        return function(*args, **kwargs)

    return wrapper


def wrappers(function: Any, number: int) -> dict[str, Any]:
    def tagging(*args: object, **kwargs: object) -> object:
        return number, function(*args, **kwargs)

    def supplying(*args: object, **kwargs: object) -> object:
        return function(number, *args, **kwargs)

    def defaulting(*args: object, **kwargs: object) -> object:
        kwargs.setdefault("size", number)
        return function(*args, **kwargs)

    def counting(*args: object, **kwargs: object) -> object:
        return len(args), function(*args, **kwargs)

    def consuming(first: object, *args: object, **kwargs: object) -> object:
        return first, function(*args, **kwargs)

    def reordering(page: object, text: object = number) -> object:
        return function(text, page)

    found: dict[str, Any] = {"partial": partial(function, number), "keyword": partial(function, size=number)}
    found |= {one.__name__: one for one in (tagging, supplying, defaulting, counting, consuming, reordering)}
    return {name: update_wrapper(one, function) for name, one in found.items()}


def search(text: object, page: object = 1, size: object = 2) -> object:
    return text, page, size


def anything(*args: object, size: object = 1, **kwargs: object) -> object:
    return args, size, sorted(kwargs.items())


@logged
@cache
@logged
def decorated(text: object, page: object = 1) -> None: ...


@dataclass
class Slotted:
    __slots__ = ("further", "item")
    item: object


@dataclass
class Items(list[object]):
    item: object = field(default=0, compare=False)


class Pair(NamedTuple):
    item: object


class OpenPair(Pair):
    pass


class Html(str):
    pass


class Folder(PurePosixPath):
    pass


class Model(BaseModel, extra="allow"):
    item: Any = None
    _private: object = None


class Record(msgspec.Struct):
    item: object


class Level(Enum):
    LOW = 1


def holders(state: int) -> list[object]:
    """Values that differ from those of another `state` in one hidden place."""

    @dataclass
    class Local:
        def rate(self) -> int:
            return state

    found: list[Any] = [Slotted(0), OpenPair(0), Html("a"), Folder("a"), Model(), Model(), Items(), Items()]
    for value, name in zip(found, ["further"] * 5 + ["_private", "__further"], strict=False):
        setattr(value, name, state)
    found[-1].append(state)
    makers: Any = Enum, namedtuple
    found += [Local(), makers[0]("Made", {"a": state}).a, makers[1]("Made", f"a{state}")(0), Items(state)]
    path = (PurePosixPath, PureWindowsPath)[state]("a")
    return [*found, path, datetime(2020, 1, 1, tzinfo=timezone(timedelta(0), f"zone{state}"))]


def test_hidden_state_of_an_argument_counts() -> None:
    keys = CallKeys(search, None)
    first, again, second = ([keys.of_call((value,), {})[0] for value in holders(state)] for state in (0, 0, 1))
    assert first == again
    assert len({*first, *second}) == 2 * len(first)


@pytest.mark.parametrize("seed", range(4))
def test_drawn_calls_share_a_key_and_form_only_if_they_share_the_result(seed: int) -> None:
    draw, results, shared = random.Random(seed), dict[object, object](), 0
    values = [0, 1, 2, 1.0, True, "1", *holders(0), *holders(1)]
    weights = [40] * 3 + [1] * (len(values) - 3)

    def identity(result: object) -> object:
        return (
            [*map(identity, result)]
            if isinstance(result, list | tuple) and type(result) in (list, tuple)
            else id(result)
        )

    for _ in range(40):
        function: Any = draw.choice([search, anything])
        for _ in range(draw.randrange(3)):
            function = draw.choice([*wrappers(function, draw.randrange(2)).values()])
        keys = CallKeys(function, None)
        for _ in range(60):
            args = tuple(draw.choices(values, weights, k=draw.randrange(4)))
            kwargs = {name: draw.randrange(3) for name in draw.sample(["text", "page", "size"], draw.randrange(2))}
            try:
                result = identity(function(*args, **kwargs))
            except TypeError:
                continue
            key = keys.of_call(args, kwargs)[0], keys.form(args, kwargs)
            shared += key in results
            assert results.setdefault(key, result) == result, (function, args, kwargs)
    assert min(shared, len(results)) > 100


def test_keys_of_ordinary_calls_stay_the_same_in_later_releases() -> None:
    noon = datetime(2020, 1, 1, 12, tzinfo=UTC)
    values = [Slotted(1), Pair(1), Record([1]), Level.LOW, Model(), Model.model_validate({"item": 1, "more": 2})]
    values += [
        noon,
        noon.astimezone(ZoneInfo("Asia/Tokyo")),
        noon.astimezone(timezone(timedelta(hours=2))),
        noon.time(),
    ]
    values += [PurePosixPath("a"), Decimal("1.0"), UUID(int=1), ObjectId(bytes(12)), b"a", {1: frozenset({2})}]
    functions = [CallKeys(search, None), CallKeys(decorated, None), CallKeys(partial(search, size=3), "named")]
    keys = b"".join(one.of_call((), {"text": value})[0] for one in functions for value in values)
    assert sha256(keys).hexdigest()[:16] == "225a3f699510638c"


def test_keys_of_groups_stay_the_same_in_later_releases() -> None:
    groups = GroupKeys(CallKeys(search, "search"), "text")
    digest = b"6dd6ab501b286090643b6445bde9098f06d4f9c2"
    assert (groups.of_all(), groups.of_group("a")) == ((b"search#",), (b"search#" + digest,))


def module_with(source: str) -> dict[str, Any]:
    names = globals() | {"__name__": "pages", "__file__": "pages.py"}
    names["memoize"] = zkv.LazyClient().table("pages").memoize(ttl_s=1)
    exec(compile(source, "pages.py", "exec"), names)
    return names


def test_decorators_above_and_below_memoize_keep_the_key() -> None:
    plain = module_with("@memoize\ndef page(a, b=1): ...")["page"]
    for stack in ("@logged\n@memoize\n@logged", "@logged\n@memoize\n@cache", "@cache\n@memoize\n@memoize\n@logged"):
        page = module_with(f"{stack}\ndef page(a, b=1): ...")["page"].__wrapped__
        assert page._keys.of_call((), {"a": 5})[0] == plain._keys.of_call((5, 1), {})[0]


@pytest.mark.parametrize(
    "source",
    [
        "for n in (7, 19):\n @memoize\n @(lambda f: wrappers(f, n)['tagging'])\n def page(): ...",
        "@memoize\ndef page(): return 1\n@memoize\ndef page(): return 2",
        "@memoize\n@logged\n@memoize\ndef page(): ...",
        "def page(): ...\nmemoize(logged(page))",
        "import tenacity\ndef app():\n @memoize\n @tenacity.retry\n def page(): ...\napp()",
    ],
)
def test_callable_that_its_name_does_not_identify_is_refused(source: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match="give memoize a `name`"):
        module_with(source)


def spellings(values: dict[str, object], defaults: dict[str, object]) -> list[Any]:
    found = []
    for length, *omits in product(range(len(values) + 1), *[(None, name) for name in defaults]):
        named = [*values.items()][length:]
        kwargs = {name: value for name, value in named if name not in omits or value != defaults[name]}
        found.append((tuple(values.values())[:length], kwargs))
    return found


def test_all_spellings_of_a_decorated_call_have_one_row() -> None:
    keys = CallKeys(wrappers(search, 0)["counting"], "search")
    calls = spellings({"text": "a", "page": 1, "size": 2}, {"page": 1, "size": 2})
    assert {keys.of_call(*one)[0] for one in calls} == {CallKeys(search, "search").of_call(("a",), {})[0]}
    assert not {keys.of_call(("a", 3), {})[0], keys.of_call(("b",), {})[0]} & {*keys.to_invalidate(("a",), {})}


@pytest.mark.parametrize(
    "parameters",
    ["a, b=1, c=2", "db, a, b=1, c=2", "db, user, a, b=1, c=2", "a, b=1, c=2, *, db", "a, b=1, c=2, db=len"],
)
def test_invalidations_and_groups_reach_each_spelling_whatever_a_wrapper_supplies(parameters: str) -> None:
    keys = CallKeys(module_with(f"@logged\ndef page({parameters}): ...")["page"], "page")
    for b, c in product((1, 5), (2, 6)):
        calls = spellings({"a": "x", "b": b, "c": c}, {"b": 1, "c": 2})
        rows = [{*keys.of_call(*one)} for one in calls]
        for call in calls:
            assert all(one.intersection(keys.to_invalidate(*call)) for one in rows)
            assert "x" in keys.values_of("a", *call)
            assert b in keys.values_of("b", *call)


def test_shifted_argument_is_not_taken_for_an_ignored_one() -> None:
    keys = CallKeys(wrappers(search, 0)["supplying"], "search", ignore=["page"])
    assert keys.form((None, 5), {}) != keys.form((None, 6), {})
    assert keys.of_call((object(), 5), {})[0] == keys.unstored


@pytest.mark.parametrize(
    ("body", "is_certain"),
    [
        ("return inner(*args, **kwargs)", True),
        ("print(inner.__name__, args); return [inner(*args), inner(*args, **kwargs)]", True),
        ("return inner(*args[1:], **kwargs)", False),
        ("_, *args = args; return inner(*args, **kwargs)", False),
        ("return inner(0, *args, **kwargs)", False),
        ("return inner(args, **kwargs)", False),
        ("return inner(*args) or inner(*reversed(args))", False),
        ("return inner(*args) or (lambda rest: inner(*rest))(args[1:])", False),
        ("return partial(inner, 0)(*args, **kwargs)", False),
    ],
)
def test_position_is_ignored_only_if_each_wrapper_keeps_it(body: str, is_certain: bool) -> None:
    source = f"def decorator(inner):\n def wrapper(*args, **kwargs): {body}\n return wraps(inner)(wrapper)"
    decorator = module_with(source)["decorator"]
    for function in logged(decorator(search)), decorator(logged(search)):
        keys = CallKeys(function, "search", ignore=["page"])
        assert (keys.form(("a", 5), {}) == keys.form(("a", 6), {})) == is_certain


def test_ignored_argument_is_no_part_of_the_key() -> None:
    keys = CallKeys(decorated, None, ignore=["text"])
    assert keys.of_call((object(), 2), {})[0] == keys.of_call((), {"page": 2})[0] != keys.of_call((object(),), {})[0]
    for ignore in ("text", ["other"]):
        with pytest.raises(zkv.InvalidRequest, match="ignore"):
            CallKeys(search, None, ignore=ignore)


DECORATOR = """
def scaled(function, up):
    if up:
        def wrapper(*args, **kwargs): return function(*args, **kwargs) * 2
    else:
        def wrapper(*args, **kwargs): return function(*args, **kwargs) / 2
    return wraps(function)(wrapper)
"""


def test_keys_do_not_depend_on_the_source_file(tmp_path: Path) -> None:
    keys = []
    for index, on_disk in enumerate([DECORATOR, None, "\n" * 9 + DECORATOR]):
        file, names = tmp_path / f"{index}.py", dict(globals())
        if on_disk:
            file.write_text(on_disk)
        exec(compile("\n" * index + DECORATOR, file, "exec"), names)
        keys.append({CallKeys(names["scaled"](search, up), None).of_call(("a",), {})[0] for up in (True, False)})
    assert keys[0] == keys[1] == keys[2]
    assert len(keys[0]) == 2


@pytest.mark.parametrize(
    ("passed", "parameters"), [("0, *args", "db, a, b=1, c=2"), ("*args, db=0", "a, b=1, c=2, db=None")]
)
def test_call_has_the_key_of_the_signature_that_its_callers_see(passed: str, parameters: str) -> None:
    """So an invalidation by a process that knows only that signature reaches the call."""
    wrapper = f"@(lambda inner: wraps(inner)(lambda *args, **kwargs: inner({passed}, **kwargs)))"
    keys = CallKeys(module_with(f"{wrapper}\ndef page({parameters}): ...")["page"], "page")
    for call in spellings({"a": "x", "b": 5, "c": 2}, {"b": 1, "c": 2}):
        assert CallKeys(lambda a, b=1, c=2: None, "page").of_call(*call)[0] in keys.of_call(*call)


def test_id_is_in_the_group_of_its_text() -> None:
    digest = partial(CallKeys(search, None).digests, "text")
    for value in (7, UUID(int=7), ObjectId()):
        assert digest(value) == digest(str(value)) != digest("8")
    assert digest(Level.LOW) == digest(1)


@pytest.mark.parametrize("arguments", [(), (60,), (len,)])
def test_memoize_without_its_options_is_refused(arguments: tuple[Any, ...]) -> None:
    for owner in zkv.App("a"), zkv.AsyncApp("a"), zkv.LazyClient().table("t"), zkv.AsyncLazyClient().table("t"):
        with pytest.raises(zkv.InvalidRequest, match=r"memoize\(ttl_s=60\)"):
            owner.memoize(*arguments)


def test_default_by_keyword_shares_a_key_even_if_the_call_fits_no_signature() -> None:
    def page(a: int, *, b: int = 1) -> None: ...

    keys = CallKeys(wraps(page)(lambda *args, **kwargs: page(*args[1:], **kwargs)), "page")
    for called, invalidated in ({"b": 1}, {}), ({}, {"b": 1}):
        assert {*keys.of_call(("user", 7), called)} & {*keys.to_invalidate(("user", 7), invalidated)}


def test_keys_of_an_invalidation_do_not_multiply_with_the_defaults() -> None:
    keys = CallKeys(validate_call(lambda a, b=1, c=2, d=3, e=4, f=5, g=6, h=7, i=8: None), "page")
    assert keys.to_invalidate(("a",), {}) == [*keys.of_call(("a",), {})]
    assert len(keys.to_invalidate(("a",), {})) <= 4


def test_a_wrapper_that_takes_an_argument_hides_no_default() -> None:
    def price(item: str, count: int = 1, currency: str = "EUR") -> None: ...

    @wraps(price)
    def for_user(*args: Any, **kwargs: Any) -> None:
        price(*args[1:], **kwargs)

    keys = CallKeys(for_user, "price")
    spellings: list[tuple[tuple[object, ...], dict[str, object]]] = [
        (("ada", "tea"), {}),
        (("ada", "tea", 1), {}),
        (("ada", "tea", 1, "EUR"), {}),
        (("ada", "tea", 1), {"currency": "EUR"}),
        (("ada", "tea"), {"count": 1}),
    ]
    for call, invalidated in product(spellings, repeat=2):
        assert set(keys.of_call(*call)) & set(keys.to_invalidate(*invalidated)), (call, invalidated)
    assert not set(keys.of_call(("ada", "tea", 2), {})) & set(keys.to_invalidate(("ada", "tea", 1), {}))


@pytest.mark.parametrize("taken", [("ada",), ("ada", "en")])
@pytest.mark.parametrize("parameters", ["a", "a, b=1, c=2"])
def test_invalidations_and_groups_reach_each_spelling_if_a_wrapper_takes_arguments(
    taken: tuple[str, ...], parameters: str
) -> None:
    wrapper = f"@(lambda inner: wraps(inner)(lambda *args, **kwargs: inner(*args[{len(taken)}:], **kwargs)))"
    keys = CallKeys(module_with(f"{wrapper}\ndef page({parameters}): ...")["page"], "page")
    values: dict[str, object] = {"a": 7} if parameters == "a" else {"a": 7, "b": 1, "c": 6}
    calls = [((*taken, *args), kwargs) for args, kwargs in spellings(values, {"b": 1, "c": 2})]
    for call, invalidated in product(calls, repeat=2):
        assert {*keys.of_call(*call)} & {*keys.to_invalidate(*invalidated)}
        assert 7 in keys.values_of("a", *call)
