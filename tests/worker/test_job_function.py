"""What the worker reads from the name and the signature of a function."""

import sys
from typing import Any

import pytest

import zkv
from tests.worker.jobs import Order
from zkv.worker.job_function import JobFunction
from zkv.worker.loading import load
from zkv.worker.settings import Settings


def defined(source: str) -> JobFunction:
    names: dict[str, Any] = {"zkv": zkv, "Order": Order}
    exec(source, names)
    return JobFunction("f", names["f"])


@pytest.mark.parametrize(
    ("source", "codec"),
    [
        ("def f(value): ...", "json"),
        ("def f(value: bytes): ...", "bytes"),
        ("def f(value: 'list[Order]', other=1): ...", list[Order]),
        ("def f(value: 'int', db: 'zkv.Client', other: 'Missing' = 1) -> 'Missing': ...", int),
        ("class F:\n def __call__(self, value: 'Order'): ...\nimport functools\nf = functools.partial(F())", Order),
        ("def f(value: int, db: zkv.Client, other: list[Missing] = 1) -> Missing: ...", int),
        ("def f(job: zkv.Job): ...", "json"),
        ("def f(job: zkv.Job[Order], *, db: zkv.Client): ...", Order),
        ("async def f(job: 'zkv.AsyncJob[int]', db: zkv.AsyncClient): ...", int),
    ],
)
def test_annotation_is_the_codec(source: str, codec: object) -> None:
    assert defined(source).codec == codec


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("def f(): ...", "cannot be called"),
        ("def f(one, two): ...", "cannot be called"),
        ("def f(one: 'Missing'): ...", "cannot be evaluated"),
        ("def f(one, db: 'Client' = None): ...", "cannot be evaluated"),
        ("def f(one: zkv.Job[Missing]): ...", "cannot be evaluated"),
        ("def f(one, db: Client = None): ...", "cannot be evaluated"),
        ("def f(one): yield", "generator"),
        ("async def f(job: zkv.Job[int]): ...", "zkv.AsyncJob"),
        ("async def f(one, client: zkv.Client): ...", "zkv.AsyncClient"),
    ],
)
def test_unusable_function_is_refused(source: str, text: str) -> None:
    with pytest.raises(zkv.InvalidRequest, match=text):
        defined(source)


@pytest.mark.parametrize(
    ("name", "text"), [("tasks.py", "MODULE:FUNCTION"), ("no_such:f", "cannot be imported"), ("os:sep", "no function")]
)
def test_wrong_name_is_refused(name: str, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", [*sys.path])
    with pytest.raises(zkv.InvalidRequest, match=text):
        load(Settings(target=name))
