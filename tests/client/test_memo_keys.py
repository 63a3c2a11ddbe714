"""Equal calls have one key in every process, different calls have different keys, and unstable ones are refused."""

import re
import subprocess
import sys
from collections import OrderedDict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from fractions import Fraction
from functools import cached_property, partial, wraps
from ipaddress import ip_address, ip_interface, ip_network
from itertools import permutations, product
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from bson import ObjectId
from pydantic import AnyUrl, BaseModel, ByteSize, HttpUrl, NameEmail, PostgresDsn, SecretStr

import zkv
from tests.processes import importing_from_cwd
from zkv.client.memoize.keys import CallKeys


@dataclass
class Point:
    x: object

    def moved(self) -> None: ...


class Pair(NamedTuple):
    x: int


class Query(BaseModel, extra="allow"):
    x: int


class Level(IntEnum):
    LOW = 1


class Text(str):
    pass


def page(item: object, size: int = 10, *more: object, **options: object) -> None: ...


async def async_page() -> None: ...


def lines() -> Any:
    yield


def key(*args: object, **kwargs: object) -> bytes:
    return CallKeys(page, "page").of_call(args, kwargs)[0]


def test_forms_of_one_call_have_one_key() -> None:
    assert key(1) == key(1, 10) == key(item=1) == key(size=10, item=1)
    assert key({"a": 1, 2: {8, 0}}, a=1, b=2) == key({2: {0, 8}, "a": 1}, b=2, a=1)


def test_different_values_have_different_keys() -> None:
    values: list[object] = [
        None,
        "None",
        Text("1"),
        1,
        1.0,
        True,
        "1",
        b"1",
        Decimal(1),
        Level.LOW,
        10**5_000,
        "\ud800",
    ]
    values += [[1], (1,), {1}, {1: 1}, [(1, 1)], [[1], 2], [[1, 2]], ["a", "b"], ["a'),builtins.str('b"]]
    values += [Point(1), Point(2), Pair(1), {"x": 1}, Query(x=1), Query.model_validate({"x": 1, "y": 2})]
    noon = datetime(2020, 1, 1, 12, tzinfo=UTC)
    values += [noon, noon.replace(tzinfo=None), date(2020, 1, 1), time(12), timedelta(1), Path("1")]
    values += [UUID(int=1), ObjectId(bytes(12)), OrderedDict(a=1, b=2), OrderedDict(b=2, a=1)]
    assert len({*map(key, values), key(1, 11), key(1, 10, 1), key(1, more=1)}) == len(values) + 3


def test_values_of_usual_fields_have_keys() -> None:
    def values() -> list[object]:
        made: list[object] = [HttpUrl("http://a.org"), HttpUrl("http://a.org/?b"), AnyUrl("http://a.org/")]
        made += [PostgresDsn(f"postgres://u:{word}@{hosts}/db") for word in "ab" for hosts in ("one", "one,two")]
        made += ["http://a.org/", NameEmail("a", "a@a.org"), NameEmail("b", "a@a.org"), ByteSize(1), ByteSize(2), 1]
        made += [deque([1, 2]), deque([2, 1]), deque([1, 2], 2), [1, 2], Fraction(1, 3), Fraction(1)]
        made += [re.compile("a"), re.compile(b"a"), re.compile("a", re.IGNORECASE)]
        return [*made, ip_address("::1"), ip_address("::1%a"), ip_interface("::1"), ip_network("::1")]

    keys = [key(Point(one)) for one in values()]
    assert keys == [key(Point(one)) for one in values()]
    assert len(set(keys)) == len(keys)


@pytest.mark.parametrize(
    "equal",
    [(Fraction(4, 2), 2), (Fraction(1, 1024), 2**-10), (Fraction(1, 10), Decimal("0.10")), (deque([1], 5), deque([1]))],
)
def test_equal_fractions_and_deques_are_invalidated_together(equal: Any) -> None:
    keys = CallKeys(page, "page")
    for called, invalidated in permutations(equal):
        assert {*keys.of_call((called,), {})} & {*keys.to_invalidate((invalidated,), {})}


def test_key_stays_the_same_in_later_releases() -> None:
    assert key({"a", "b", "é"}, at=[1.5, None]) == b"page:ad4e9c8feffbe11cb00e3b27abac5e9b3f713d91"


@pytest.mark.release
def test_key_is_the_same_in_a_program_and_in_an_imported_module(tmp_path: Path) -> None:
    code = "from zkv.client.memoize.keys import CallKeys\ndef f(a): ...\n"
    code += "print(CallKeys(f, None).of_call(({*'abcdef'},), {})[0])"
    (tmp_path / "app.py").write_text(code)
    keys = {
        subprocess.check_output([sys.executable, *words], cwd=tmp_path, env=importing_from_cwd(PYTHONHASHSEED=seed))
        for seed, words in {"0": ["app.py"], "1": ["-m", "app"], "2": ["-c", "import app"]}.items()
    }
    assert len(keys) == 1


def test_argument_without_a_stable_key_is_refused() -> None:
    cycle: list[object] = []
    cycle.append(cycle)
    for value in (object(), [Point(object())], Point, page, iter([]), cycle, SecretStr("a")):
        with pytest.raises(zkv.InvalidRequest, match="argument item of page cannot be part of a cache key"):
            key(value)


def test_function_that_cannot_be_memoized_is_refused_at_once() -> None:
    def closure() -> object:
        return table

    table: Any = zkv.LazyClient().table("pages")
    for function in (closure, lambda: 1, partial(page, 1), Point(1).moved):
        with pytest.raises(zkv.InvalidRequest, match="give memoize a `name`"):
            table.memoize(ttl_s=1)(function)
        table.memoize(ttl_s=1, name="given")(function)
    for other in (lines, async_page, Point.moved, 5):
        with pytest.raises(zkv.InvalidRequest):
            table.memoize(ttl_s=1, name="given")(other)
    for option in ("ttl_s", "lease_s"):
        with pytest.raises(zkv.InvalidRequest, match=option):
            table.memoize(**{"ttl_s": 1, option: 0})


def test_unset_field_differs_from_its_default() -> None:
    class Search(BaseModel):
        owner: str | None = None

    assert key(Search()) != key(Search(owner=None))


def test_attributes_beside_the_fields_count_unless_they_are_cached() -> None:
    class Placed(Point):
        def __init__(self, y: int) -> None:
            self.x, self.y = 0, y

        @cached_property
        def double(self) -> int:
            return 2 * self.y

    used = Placed(1)
    assert used.double == 2
    assert key(used) == key(Placed(1)) != key(Placed(2))


def reaches(keys: CallKeys, invalidated: tuple[object, ...], called: tuple[object, ...]) -> bool:
    return not {*keys.of_call(called, {})}.isdisjoint(keys.to_invalidate(invalidated, {}))


def test_invalidation_reaches_each_spelling_of_an_id() -> None:
    def listing(item: "Level | None", size: int = 10, *more: object) -> None: ...

    keys, id = CallKeys(listing, "listing"), ObjectId()
    for spellings in [-7, "-7"], [UUID(int=7), str(UUID(int=7))], [id, str(id)], [Level.LOW, 1, "1"]:
        for one, other in product(spellings, repeat=2):
            assert reaches(keys, (one,), (other, "10"))
            assert reaches(keys, (other, "10"), (one,))
            assert reaches(keys, (3, "4", one), ("3", 4, other))
    assert not any(reaches(keys, (1,), (other,)) for other in ("01", True, 1.5, 2))


class Search(BaseModel):
    text: str
    page: int = 1


NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)
EQUAL = [
    [1, 1.0, Decimal(1), Decimal("1.00")],
    [0.5, Decimal("0.50")],
    [Decimal("19.9"), Decimal("19.90"), Decimal("1.990e1")],
    [Decimal("1e999999"), Decimal("10e999998")],
    [NOON, NOON.astimezone(ZoneInfo("Asia/Tokyo")), NOON.astimezone(timezone(timedelta(hours=-5)))],
    [Search(text="a"), Search(text="a", page=1)],
    [{1, 2}, frozenset({2, 1})],
    [{"a": 1, "b": 2}, OrderedDict(b=2, a=1)],
    [(3,), Pair(3)],
]


@pytest.mark.parametrize("nested", [lambda one: one, lambda one: [Point({"a": one})]], ids=["plain", "nested"])
def test_equal_arguments_have_their_own_results_and_are_invalidated_together(nested: Any) -> None:
    keys = CallKeys(lambda item: None, "listing")
    for equal, others in product(EQUAL, repeat=2):
        assert {reaches(keys, (nested(a),), (nested(b),)) for a, b in product(equal, others)} == {equal is others}
    results = [keys.of_call((nested(one),), {})[0] for equal in EQUAL for one in equal]
    assert len(set(results)) >= len(results) - 1  # one Decimal has two literals


def test_usual_form_of_an_argument_needs_one_key() -> None:
    keys = CallKeys(lambda item: None, "listing")
    for usual in 1, 0.5, Decimal("19.99"), NOON, NOON.date(), Search(text="a", page=2), [Point({"a": 1})]:
        assert len(keys.of_call((usual,), {})) == 1


@pytest.mark.parametrize("value", [NOON.date(), NOON, Decimal("19.90")])
def test_date_or_amount_is_invalidated_together_with_its_text(value: Any) -> None:
    keys, text = CallKeys(lambda item: None, "listing"), str(value).replace(" ", "T")
    assert reaches(keys, (value,), (text,))
    assert reaches(keys, (text,), (value,))
    assert keys.to_invalidate(("2026-13-01",), {})


class Color(Enum):
    RED = "red"
    BLUE = "blue"


def unannotated(color, size=1): ...
def with_a_missing_name(color: Color | Missing, size: int = 1): ...  # noqa: F821
def with_a_formatted_note(color: Annotated[Color, f"one of {len(Color):d}"], size: int = 1): ...
def with_the_member_as_default(color=Color.RED, size=1): ...
def with_the_value_as_default(color="red", size=1): ...


@pytest.mark.parametrize(
    "function",
    [
        unannotated,
        with_a_missing_name,
        with_a_formatted_note,
        with_the_member_as_default,
        with_the_value_as_default,
        partial(unannotated, size=2),
        wraps(unannotated)(lambda *args: unannotated(*args)),
    ],
)
def test_value_of_an_enum_reaches_its_member_whatever_the_annotation(function) -> None:
    keys = CallKeys(function, "paint")
    for member, other in permutations(Color):
        assert all(reaches(keys, (one,), (called,)) for one, called in product([member, member.value], repeat=2))
        assert not any(reaches(keys, (one,), (other,)) for one in (member, member.value))


def test_enum_is_reached_beside_other_spellings() -> None:
    def listing(item: int, color: object, level: object = Level.LOW, **more: object) -> None: ...

    keys = CallKeys(listing, "listing")
    spellings = list(product([7, "7"], [Color.RED, "red"], [Level.LOW, 1, "1"], [Color.BLUE, "blue"]))
    for (*one, keyword), (*other, other_keyword) in product(spellings, repeat=2):
        called = keys.of_call((*other,), {"tint": other_keyword})
        assert {*called} & {*keys.to_invalidate((*one,), {"tint": keyword})}


def test_ignored_proxy_beside_an_enum_is_not_evaluated() -> None:
    class Lazy:
        __class__ = property(lambda self: pytest.fail("the proxy has loaded its object"))

    keys = CallKeys(unannotated, "paint", ignore=["size"])
    assert reaches(keys, ("red", Lazy()), (Color.RED, Lazy()))


def with_a_member_for_an_int(color: int = Level.LOW): ...
def with_a_text_for_an_int(color: int = "1"): ...


@pytest.mark.parametrize("function", [with_the_member_as_default, with_a_member_for_an_int, with_a_text_for_an_int])
def test_default_that_a_call_passes_needs_no_further_key(function) -> None:
    """Forms of a call with different keys would replace each other's result."""
    keys, default = CallKeys(function, "paint"), function.__defaults__[0]
    assert keys.of_call((), {}) == keys.of_call((default,), {}) == keys.of_call((), {"color": default})
    assert len(keys.of_call((), {})) == 2


def test_int_by_annotation_is_one_key_that_also_reaches_its_text() -> None:
    def listing(item: int, other: object = 0, size: int = 10) -> None: ...

    keys = CallKeys(listing, "listing")
    assert keys.to_invalidate((7, "a", 5), {}) == [*keys.of_call((7, "a", 5), {})]
    for one, other in product(product([7, "7"], [3, "3"], [1, "1", Level.LOW]), repeat=2):
        assert reaches(keys, one, other)


def test_invalidation_with_too_many_ids_is_refused_unless_they_are_ignored() -> None:
    assert len(CallKeys(page, "page", ignore=["more"]).to_invalidate(tuple(range(20)), {})) == 2
    with pytest.raises(zkv.InvalidRequest, match="too many ids"):
        CallKeys(page, "page").to_invalidate(tuple(range(10)), {})


def module_in(file: Path, name: str, source: str = "def f(): return 1") -> dict[str, Any]:
    file.parent.mkdir(exist_ok=True)
    file.write_text(source)
    names: dict[str, Any] = {"__name__": name, "__file__": str(file), "__spec__": None}
    exec(compile(source, file, "exec"), names)
    return names


def test_programs_of_one_name_share_results_only_if_they_have_one_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "__main__", SimpleNamespace(__spec__=None, __file__="main.py"))
    first, again, other = (
        CallKeys(module_in(tmp_path / folder / "main.py", "__main__", f"N = {n}\ndef f(): return N")["f"], None)
        for folder, n in zip("abc", (1, 1, 2), strict=True)
    )
    assert first.name == other.name == "main.f"
    assert first.state == again.state != other.state


def test_module_with_two_names_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "shop" / "pages.py"
    CallKeys(module_in(file, "shop.pages")["f"], None)
    with pytest.raises(zkv.InvalidRequest, match=r"two names, shop\.pages and pages"):
        CallKeys(module_in(file, "pages")["f"], None)
    file.with_name("__init__.py").touch()
    program = module_in(file, "__main__", "import enum\nclass Size(enum.Enum): S = 1\ndef f(size): ...")
    monkeypatch.setitem(sys.modules, "__main__", SimpleNamespace(**program))
    with pytest.raises(zkv.InvalidRequest, match=r"python -m PACKAGE\.pages"):
        CallKeys(program["f"], None)
    with pytest.raises(zkv.InvalidRequest, match="python -m"):
        CallKeys(program["f"], "named").of_call((program["Size"].S,), {})
