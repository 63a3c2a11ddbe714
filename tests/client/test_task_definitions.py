"""What `@app.task` reads from a function, and what it refuses. No test here reaches a cluster."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import wraps
from typing import Any
from uuid import UUID

import pytest
from bson import Binary, Decimal128, Int64, ObjectId, Timestamp

import zkv
from zkv.client.memoize.keys import CallKeys
from zkv.client.migrations.queues import _unusable_tasks
from zkv.client.tasks.definitions import TaskDefinition
from zkv.client.tasks.signature import Call


@dataclass
class Event:
    day: date


def timed(function):
    return wraps(function)(lambda *args: function(*args))


def with_database(function):
    return wraps(function)(lambda event: function("database", event))


def task_of(source: str, **options: Any) -> zkv.Task[..., Any]:
    names = dict(globals())
    exec(source, names)
    task = zkv.App("shop").task(**options)(names["f"])
    names["Later"] = Event
    return task


def defined(source: str, **options: Any) -> TaskDefinition:
    return task_of(source, **options)._definition


EVENT = Event(date(2030, 1, 2))


@pytest.mark.parametrize(
    ("source", "args", "kwargs"),
    [
        ("def f(a: Event, b: bytes, c): ...", (EVENT, b"\xff", {"k": [1]}), {}),
        ("def f(a: int = 1, b: Event | None = None): ...", (), {"b": EVENT}),
        ("def f(a: int, /, *more: Event, k: str, **rest: date): ...", (1, EVENT), {"k": "", "x": EVENT.day}),
        ("def f(txn: 'zkv.Transaction', a: 'list[Later]'): ...", ([EVENT],), {}),
        ("@timed\nasync def f(txn: zkv.AsyncTransaction, a: Event): ...", (EVENT,), {}),
        ("@with_database\ndef f(database: zkv.Client, event: Event): ...", (EVENT,), {}),
    ],
)
def test_arguments_keep_their_types(source: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
    signature, call = defined(source).signature, Call(args, kwargs, {})
    assert signature.decode(signature.encode(call)) == call


def test_later_version_reads_arguments_by_name() -> None:
    data = defined("def f(a: int, b: int): ...").signature.encode(Call((1, 2), {}, {}))
    assert defined("def f(b: int, a: int, c: int = 0): ...").signature.decode(data).args == (2, 1)
    with pytest.raises(zkv.InvalidRequest, match="no parameter b"):
        defined("def f(a: int): ...").signature.decode(data)


@pytest.mark.parametrize(
    ("args", "text"),
    [((), "missing"), ((1, 2, 3), "too many"), (("1",), "argument a of task f"), ((1, EVENT), "argument b of task f")],
)
def test_wrong_argument_is_refused(args: tuple[Any, ...], text: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=text):
        defined("def f(a: int, b=None): ...").signature.encode(Call(args, {}, {}))


@pytest.mark.parametrize(
    ("source", "stored"),
    [
        ("def f(a) -> None: ...", None),
        ("def f(a):\n  if a: return\n  print(a)", None),
        ("async def f(a):\n  async with a: await a", None),
        ("def f(a): return a or None", b"null"),
        ("def f(a) -> int | None: ...", b"null"),
    ],
)
def test_only_a_task_with_a_result_stores_one(source: str, stored: bytes | None) -> None:
    assert defined(source).signature.encode_result(None) == stored


def test_key_gets_all_arguments_by_position() -> None:
    task = defined("def f(a: str, b: str = 'y'): ...", key=lambda one, two: one + two, concurrency=1)
    assert task.key_of(Call((), {"a": "x"}, {})) == "xy"


@pytest.mark.parametrize(
    ("source", "options", "text"),
    [
        ("def f(): yield", {}, "generator"),
        ("def f(a: zkv.Client): ...", {}, "argument a of task f cannot be stored"),
        ("def f(a, txn: zkv.Transaction): ...", {}, "first parameter"),
        ("async def f(txn: zkv.Transaction): ...", {}, "AsyncTransaction"),
        ("def f(a): ...", {"cron": "* * * * *"}, "cron passes none"),
        ("def f(): ...", {"retries": 3}, "no option retries"),
        ("def f(): ...", {"final": "KeyError"}, "final"),
        ("def f(): ...", {"time_limit_s": 0}, "time_limit_s"),
    ],
)
def test_unusable_task_is_refused(source: str, options: dict[str, Any], text: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=text):
        defined(source, **options)


def test_name_is_unique_in_both_forms_of_the_app() -> None:
    app = zkv.App("shop")
    app.task(timed)
    with pytest.raises(zkv.InvalidRequest, match="already"):
        app.aio.task(timed)


def test_cell_defines_its_task_again() -> None:
    app = zkv.App("shop")
    notebook = {"app": app, "timed": timed}
    for result in (1, 1, 2):
        exec(f"@app.task(queue='q{result}')\n@timed\ndef f(): return {result}", notebook)
        (task,) = app._tasks.by_name.values()
        assert (task.function(), task.options.queue) == (result, f"q{result}")
    with pytest.raises(zkv.InvalidRequest, match="already"):
        exec("@app.task\ndef f(): ...", {"app": app})  # in another namespace


@pytest.mark.parametrize(
    ("file", "source"),
    [
        ("shop.py", "@app.task\ndef f(): return 1\n@app.task\ndef f(): return 2"),
        ("cell", "@app.task\ndef f(): ...\n@app.task(name='f')\ndef g(): ..."),
        ("cell", "for n in (1, 2):\n  @app.task\n  def f(n=n): return n"),
        ("cell", "app.task(name='f')(lambda: 1)\napp.task(name='f')(lambda: 2)"),
    ],
)
def test_two_functions_of_one_name_are_refused(file: str, source: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match="already"):
        exec(compile(source, file, "exec"), {"app": zkv.App("shop"), "__file__": "shop.py"})


@pytest.mark.parametrize("options", [{"at": datetime(2030, 1, 2)}, {"at": datetime.now(UTC), "delay_s": 1}])
def test_unclear_time_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(zkv.InvalidRequest, match="at"):
        task_of("def f(): ...").using(**options)


def test_key_that_lacks_a_parameter_is_refused() -> None:
    task = defined("def f(a: str, b: int = 1): ...", key=lambda a: a, concurrency=1)
    with pytest.raises(zkv.InvalidRequest, match=r"key of task f.*all arguments"):
        task.key_of(Call(("x",), {}, {}))


def test_error_within_a_key_reaches_the_caller_unchanged() -> None:
    task = defined("def f(a: int): ...", key=lambda a: "user" + a, concurrency=1)
    with pytest.raises(TypeError, match="concatenate"):
        task.key_of(Call((7,), {}, {}))


class OwnId(ObjectId): ...


Plan = Enum("Plan", {"FREE": "free", "HALF": 0.5})
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)
EQUAL_IDS = [
    ["7", 7, Int64(7), 7.0, Decimal("7.00"), Decimal128("7.0")],
    ["0" * 24, ObjectId(bytes(12)), OwnId(bytes(12))],
    [str(UUID(int=1)), UUID(int=1)],
    ["free", Plan.FREE],
    [0.5, Plan.HALF],
    [NOON, NOON.astimezone(timezone(timedelta(hours=2)))],
    [EVENT, {"day": EVENT.day}],
    [("a", UUID(int=1)), ["a", str(UUID(int=1))]],
    *([one] for one in (NOON.date(), b"7", Binary(b"7", 128), Timestamp(7, 0), ("a", None), ("b", None))),
]


def test_each_id_of_a_document_is_a_key() -> None:
    task = defined("def f(a): ...", key=lambda a: a, concurrency=1)
    keys = [{task.key_of(Call((one,), {}, {})) for one in equal} for equal in EQUAL_IDS]
    assert [*map(len, keys)] == [1] * len(set().union(*keys))
    assert keys[0] == {"7"}
    for wrong in None, object(), float("nan"):
        with pytest.raises(zkv.InvalidRequest, match="id of a document"):
            task.key_of(Call((wrong,), {}, {}))


def test_enum_that_is_a_text_keeps_the_key_of_earlier_producers() -> None:
    class Depot(str, Enum):  # noqa: UP042
        def __new__(cls, number: int, city: str) -> "Depot":
            member = str.__new__(cls, city)
            member._value_ = number
            return member

        NORTH = 1, "Oslo"

    assert defined("def f(a): ...", key=lambda a: a, concurrency=1).key_of(Call((Depot.NORTH,), {}, {})) == "Oslo"


def test_each_id_of_a_document_is_a_group() -> None:
    keys = CallKeys(lambda a: a, "f")
    for equal in EQUAL_IDS:
        assert all(keys.of_call((one,), {}) and keys.values_of("a", (one,), {}) == [one] for one in equal)
    assert len({keys.digests("a", equal[0])[0] for equal in EQUAL_IDS}) == len(EQUAL_IDS)
    assert keys.digests("a", OwnId(bytes(12))) == keys.digests("a", "0" * 24)
    assert keys.of_call((Int64(7),), {}) == keys.of_call((7,), {})
    assert keys.of_call((OwnId(),), {}) != keys.of_call((OwnId(),), {})


async def awaited_key(a: str) -> str:
    return a


@pytest.mark.parametrize(
    ("source", "key", "problem"),
    [
        ("def f(a: str, b: int = 1): ...", lambda a: a, "all arguments"),
        ("def f(a: str, *, b: int = 1): ...", lambda a, c: a, "all arguments"),
        ("def f(txn: zkv.Transaction, a: str): ...", lambda txn, a: a, "no transaction"),
        ("def f(a: str, b: int = 1, **more): ...", lambda a, **_: a, "all arguments"),
        ("def f(a: str): ...", awaited_key, "coroutine"),
        ("def f(a: 'Missing'): ...", str, "cannot be evaluated"),
        ("def f(a: 'Later', *, b: int = 1): ...", lambda one, b: one.day, ""),
        ("def f(a: str): ...", str, ""),
        ("def f(a: str): ...", with_database(lambda database, event: event), ""),
        ("def f(*names: str): ...", lambda first, *_: first, ""),
    ],
)
def test_check_reports_what_a_declaration_shows(source: str, key: Any, problem: str) -> None:
    findings = [*_unusable_tasks(defined(source, key=key, concurrency=1).app)]
    assert [problem in one.detail for one in findings] == [True] * bool(problem)


def test_check_computes_the_key_of_a_schedule() -> None:
    task = defined("def f(a: str = ''): ...", key=lambda a: a[0], concurrency=1, cron="* * * * *")
    [finding] = _unusable_tasks(task.app)
    assert "IndexError" in finding.detail
