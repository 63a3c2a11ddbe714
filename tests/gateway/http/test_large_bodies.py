"""The large body of a transaction is decoded in slices, with the same result as at once."""

import asyncio
import json
from collections.abc import Coroutine
from typing import Any

import pytest

from zkv import limits
from zkv.budget import Charge
from zkv.errors import InvalidRequest, Overloaded, TooLarge
from zkv.gateway.http import arguments as a
from zkv.gateway.http import large_bodies
from zkv.gateway.http.transactions import TransactionBody

BODY = {
    "if": [{"key": '}"{', "exists": False}],
    "then": [{"op": "put", "key": "\\", "value": 'é😀\\"]' * 3}, {"op": "increment", "key": "n", "by": -2}],
    "else": [],
}
TEXTS = [json.dumps(BODY), json.dumps(BODY, indent=3, ensure_ascii=False), " { } ", '{"\\u0069f":[],"if":[]}']


def run(work: Coroutine[Any, Any, Any]) -> tuple[Any, int]:
    """The result, and the number of pauses."""
    for pauses in range(100_000):
        try:
            work.send(None)
        except StopIteration as end:
            return end.value, pauses
    raise AssertionError("it does not end")


def outcomes(text: bytes) -> list[object]:
    found: list[object] = []
    for decode in (
        lambda: a.from_json(text, a.decoder(TransactionBody)),
        lambda: run(large_bodies.decoded(text, Charge()))[0],
    ):
        try:
            found.append(decode())
        except InvalidRequest:
            found.append(None)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("slice_bytes", [2, 7, 1_000])
def test_slices_give_the_result_of_one_call(slice_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_bodies, "CHUNK_BYTES", slice_bytes)
    for text in [one.encode() for one in TEXTS]:
        assert None not in outcomes(text)
        for at in range(len(text) + 1):
            for changed in (text[:at], text[:at] + text[at + 1 :], text[:at] + b"," + text[at:]):
                at_once, in_slices = outcomes(changed)
                assert at_once == in_slices, changed


@pytest.mark.parametrize(
    "text",
    [
        b'{"then":[{"op":"put","key":"k","value":"%b"}]}' % (b"\\n" * 5_000),
        b'{"then":[%b]}' % (b" " * 10_000),
        b'{"then":[{"op":"get",%b"key":"k"}]}' % (b" " * 10_000),
        b'{%b"if":[]}' % (b'"if":[],' * 1_250),
    ],
    ids=["string", "spaces", "item", "lists"],
)
def test_no_text_is_read_without_pauses(text: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_bodies, "CHUNK_BYTES", 100)
    assert run(large_bodies.decoded(text, Charge()))[1] >= 90


def test_wide_characters_count_for_the_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    def decode(first: str) -> int:
        charge, puts = Charge(), [{"op": "put", "key": "k", "value": first + "x" * 100_000}] * 10
        asyncio.run(large_bodies.decoded(json.dumps({"then": puts}).encode(), charge))
        return charge.size // 1_000_000

    assert [decode(first) for first in "xé😀"] == [3, 3, 6]
    monkeypatch.setattr(limits, "WORK_BYTES_MAX", limits.WORK_RESERVE_BYTES + Charge.process.size + 4_000_000)
    with pytest.raises(Overloaded):
        decode("😀")


def test_too_many_operations_are_refused_before_the_rest_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TRANSACTION_OPERATIONS_MAX", 3)
    with pytest.raises(TooLarge, match="the maximum is 3"):
        run(large_bodies.decoded(b'{"then":[' + b'{"op":"get","key":"k"},' * 4, Charge()))
