"""Arguments that are rejected before anything is sent."""

from collections.abc import Callable

import pytest

from zkv import errors, limits
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan

pytestmark = pytest.mark.promise("limits")

KEY, VALUE = b"k" * limits.KEY_BYTES_MAX, b"v" * limits.VALUE_BYTES_MAX

TOO_LARGE: dict[str, Callable[[], object]] = {
    "a key": lambda: ops.get(KEY + b"k"),
    "a key as text": lambda: ops.get("é" * (limits.KEY_BYTES_MAX // 2 + 1)),
    "a value": lambda: ops.put("k", bytes(limits.LARGE_VALUE_BYTES_MAX + 1)),
    "the last key of a long batch": lambda: ops.mget([*map(str, range(limits.BATCH_OPERATIONS_MAX)), KEY + b"k"]),
    "a bound": lambda: Scan("default", prefix=KEY + b"k"),
}
INVALID: dict[str, Callable[[], object]] = {
    "an empty key": lambda: ops.put("", "v"),
    "a number as key": lambda: ops.get(7),  # type: ignore[arg-type]
    "None as value": lambda: ops.put("k", None),  # type: ignore[arg-type]
    "text that UTF-8 cannot encode": lambda: ops.put("k", "\ud800"),
    "both conditions": lambda: ops.put("k", "v", if_absent=True, if_version=3),
    "a negative version": lambda: ops.put("k", "v", if_version=-1),
    "deletion of version 0": lambda: ops.delete("k", if_version=0),
    "a bool as version": lambda: ops.put("k", "v", if_version=True),
    "an increment of 65 bits": lambda: ops.increment("k", 2**63),
    "an increment by a fraction": lambda: ops.increment("k", 0.5),  # type: ignore[arg-type]
    "no replicas": lambda: ops.put("k", "v", w=0),
    "an unknown write level": lambda: ops.put("k", "v", w="most"),
    "too many replicas": lambda: ops.put("k", "v", w=limits.REPLICAS_MAX + 1),
    "an unknown read level": lambda: ops.get("k", r="quorum"),
    "a key twice": lambda: ops.mput({b"k": "v", "k": "v"}),  # type: ignore[dict-item]
    "a receipt of a batch": lambda: ops.with_receipt(ops.mget(["a"])),
    "receipts of one key": lambda: ops.with_receipts(ops.get("a")),  # type: ignore[arg-type]
    "a receipt of a number": lambda: ops.with_receipt(7),  # type: ignore[arg-type]
    "a receipt of statistics": lambda: ops.with_receipt(admin.status()),  # type: ignore[arg-type]
    "a negative limit": lambda: Scan("default", limit=-1),
    "a number as cursor": lambda: Scan("default", cursor=7),  # type: ignore[arg-type]
    "a list as table": lambda: ops.get("k", table=["t"]),  # type: ignore[arg-type]
    "bytes as table": lambda: ops.mput({"k": "v"}, table=b"t"),  # type: ignore[arg-type]
    "a list as a scan's table": lambda: Scan(["t"]).next_request(),  # type: ignore[arg-type]
    "one key for several": lambda: ops.mdelete("key"),
    "a number for several": lambda: ops.mget(7),  # type: ignore[arg-type]
    "a list for a mapping": lambda: ops.mput(["k"]),  # type: ignore[arg-type]
    "a list as partitioner": lambda: admin.create_table("t", 1, partitioner=["hash"]),  # type: ignore[arg-type]
    "one split for several": lambda: admin.create_table("t", 1, partitioner="range", splits="m"),
}


@pytest.mark.parametrize("make", TOO_LARGE.values(), ids=TOO_LARGE)
def test_argument_above_limit_raises_too_large(make: Callable[[], object]) -> None:
    with pytest.raises(errors.TooLarge):
        make()


@pytest.mark.parametrize("make", INVALID.values(), ids=INVALID)
def test_invalid_argument_raises_invalid_request(make: Callable[[], object]) -> None:
    with pytest.raises(errors.InvalidRequest):
        make()


def test_argument_at_limit_is_accepted() -> None:
    rows = {b"%d" % number: b"v" * (limits.BATCH_BYTES_MAX // 4 - 1) for number in range(4)}
    assert ops.put(KEY, VALUE).size > limits.VALUE_BYTES_MAX
    assert len(ops.mput(rows).items) == 4
    assert len(ops.mdelete(b"%d" % number for number in range(limits.BATCH_OPERATIONS_MAX)).items) == 1_000


def test_mget_encodes_text_and_removes_duplicates() -> None:
    assert ops.mget(["é", "é".encode(), "b"]).items == ("é".encode(), b"b")
