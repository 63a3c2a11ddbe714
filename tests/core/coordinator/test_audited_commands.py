"""The audit log gets each administrative command when it arrives, and again with its outcome."""

from zkv.core.coordinator.admin.audited_commands import WAIT_MS, AuditedCommands
from zkv.core.protocol.access_messages import RemoveUser
from zkv.core.protocol.client_access import AccessEvent
from zkv.core.protocol.messages import AdminError, AdminOk, MoveReplica
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.ids import NodeId, ShardId


def take(events: list[AccessEvent]) -> list[tuple[object, object]]:
    outcomes = [(event.fields["name"], event.fields["outcome"]) for event in events]
    events.clear()
    return outcomes


def test_a_command_is_recorded_with_its_reply_or_without_one() -> None:
    events: list[AccessEvent] = []
    commands = AuditedCommands(events.append)
    for number, name in (1, "ann"), (1, "ann"), (2, "bob"), (3, "cy"), (4, "dan"), (4, "eve"):
        commands.received(b"client", RemoveUser(number, name), "root", 0)
    received = [(name, "permitted") for name in ("ann", "bob", "cy", "dan")]
    assert take(events) == [*received, ("dan", "unknown"), ("eve", "permitted")]
    replies = [AdminOk(1, 1), AdminError(2, "Invalid", "", EFFECT_NONE), AdminError(3, "Timeout", "", EFFECT_UNKNOWN)]
    commands.sent([(b"other", AdminOk(4, 1)), *[(b"client", reply) for reply in replies]], 0)
    commands.sent([], WAIT_MS)
    assert take(events) == [("ann", "done"), ("bob", "failed"), ("cy", "unknown"), ("eve", "unknown")]


def test_the_source_of_a_move_is_not_taken_for_the_address() -> None:
    events: list[AccessEvent] = []
    commands = AuditedCommands(events.append)
    commands.received(b"client", MoveReplica(id=1, shard=ShardId(1), source=NodeId("a"), target=NodeId("b")), "", 0)
    commands.sent([], WAIT_MS)
    assert (events[0].fields["from"], "source" in events[0].fields) == ("a", False)
