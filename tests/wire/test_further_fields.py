"""Reports and their replies can have further fields in a later release. Requests and log entries cannot."""

import msgspec
import pytest

from zkv.core.message import Message, Report
from zkv.core.protocol import messages as m
from zkv.core.protocol.quotas import CountingUseReport, ShardUse, TableUse, WeightedUseReply
from zkv.core.protocol.settings import SetSettings
from zkv.errors import BadFrame
from zkv.wire import codec


def with_further_fields(value: object) -> object:
    """Return the arrays of a message, with one more field in it and in each message that it contains."""
    if isinstance(value, tuple):
        return [with_further_fields(one) for one in value]
    if not isinstance(value, Message):
        return value
    tag = value.__struct_config__.tag
    fields = [*map(with_further_fields, msgspec.structs.astuple(value)), {"new": [1]}]
    return fields if tag is None else [tag, *fields]


@pytest.mark.parametrize(
    ("decode", "report"),
    [
        (codec.decode_to_coordinator, m.NodeHeartbeat("n1", 1, 2)),
        (codec.decode_to_coordinator, m.ShardStatsReport("n1", (m.ShardStats(1, 2, b"k", 3),))),
        (codec.decode_to_coordinator, CountingUseReport(1, 2, (ShardUse(1, 2, 3, True),), (1,))),
        (codec.decode_from_coordinator, m.HeartbeatAck(2, True)),
        (codec.decode_from_coordinator, WeightedUseReply(1, None, (TableUse(1, 2, 3, 4),))),
    ],
)
def test_further_fields_of_a_report_are_ignored(decode, report: Report) -> None:
    assert decode(codec.encode(with_further_fields(report))) == report


def test_a_request_with_a_further_field_is_refused() -> None:
    with pytest.raises(BadFrame):
        codec.decode_to_coordinator(codec.encode(with_further_fields(SetSettings(1, {"split_bytes": 0}))))


def kinds_of(base: type[Message]) -> set[type[Message]]:
    return {base}.union(*map(kinds_of, base.__subclasses__()))


def test_only_reports_ignore_fields_and_no_shard_or_log_has_one() -> None:
    lenient = {kind for kind in kinds_of(Message) if not kind.__struct_config__.forbid_unknown_fields}
    assert lenient == kinds_of(Report)
    assert all(kind.__module__.startswith("zkv.core.protocol.") for kind in lenient - {Report})
