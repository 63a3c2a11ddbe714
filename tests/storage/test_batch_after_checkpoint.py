"""Releases up to 0.5.0 wrote a batch after the checkpoint that included it. Such a log opens (rule 5)."""

from itertools import product
from pathlib import Path

import pytest

from tests.storage.disk_logs import ONE, SEGMENT, TWO, read_log
from zkv.core.raft.messages import Entry, HardState, LogBatch, LogItem
from zkv.storage.errors import CorruptionError
from zkv.storage.log import Log
from zkv.storage.replay import RecoveredReplica, Replay

VOTE = HardState(5, TWO)


def entries(first: int, last: int, term: int) -> tuple[Entry, ...]:
    return tuple(Entry(term, index, 1, b"") for index in range(first, last + 1))


CHECKPOINT = LogItem(ONE, (144, 4), VOTE, entries(145, 148, 4) + entries(149, 149, 5), 149)
REPLACED = LogItem(ONE, entries=entries(151, 151, 4), commit=148)
REPLACING = LogItem(ONE, None, VOTE, entries(149, 149, 5), 149)


def reopened(path: Path, *batches: tuple[LogItem, ...]) -> RecoveredReplica:
    log, _ = Log.open(path, segment_bytes=SEGMENT)
    log.checkpoint(log.encode(LogBatch((CHECKPOINT,))))
    for items in batches:
        log.write(log.encode(LogBatch(items)))
    log.close()
    return read_log(path)[ONE]


def test_replaced_entries_after_a_checkpoint_are_left_out(tmp_path: Path) -> None:
    later = LogItem(ONE, entries=entries(150, 150, 5))
    found = reopened(tmp_path, (REPLACED, REPLACING), (later,))
    assert found == RecoveredReplica((144, 4), VOTE, [*CHECKPOINT.entries, *later.entries], 149)


@pytest.mark.parametrize(
    "batches",
    [[(LogItem(ONE, entries=entries(151, 151, 5)),)], [(), (REPLACED, REPLACING)]],
    ids=["in the term of the checkpoint", "in a later batch"],
)
def test_other_gap_is_refused(tmp_path: Path, batches: list[tuple[LogItem, ...]]) -> None:
    with pytest.raises(CorruptionError, match="entries are missing"):
        reopened(tmp_path, *batches)


def test_no_included_batch_changes_its_checkpoint() -> None:
    """In each of four steps, the replica votes, appends, or gets a leader that replaces some of its entries."""
    for steps in product(["vote", "append", 1, 2, 4], repeat=4):
        right = Replay()
        right.apply(LogBatch((LogItem(ONE, (1, 1), HardState(1, ONE), entries(2, 20, 1)),)))
        state, items = right.replicas[ONE], []
        for step in steps:
            vote, after = HardState(state.hard_state.term + 1, TWO), state.last_index + 1
            if isinstance(step, int):
                items.append(LogItem(ONE, None, vote, entries(after - step, after - step, vote.term)))
            elif step == "vote":
                items.append(LogItem(ONE, None, vote))
            else:
                items.append(LogItem(ONE, entries=entries(after, after + 1, state.hard_state.term)))
            right.apply(LogBatch((items[-1],)))
        found = Replay()
        found.apply(LogBatch((LogItem(ONE, state.start, state.hard_state, tuple(state.entries)),)))
        found.apply_after_checkpoint(LogBatch(tuple(items)))
        assert found.replicas == right.replicas, steps


@pytest.mark.parametrize(("first", "last"), [(148, 148), (149, 149), (149, 150), (150, 150), (151, 151)])
def test_replaced_entries_are_left_out_if_only_the_checkpoint_has_the_new_ones(
    tmp_path: Path, first: int, last: int
) -> None:
    """A replica logs no entry that arrives in the turn of its snapshot or deletion. A crash precedes that record."""
    found = reopened(tmp_path, (LogItem(ONE, entries=entries(first, last, 4), commit=147),))
    assert found == RecoveredReplica((144, 4), VOTE, list(CHECKPOINT.entries), 149)


def test_a_new_leader_can_send_entries_of_earlier_terms_after_a_checkpoint() -> None:
    replay = Replay()
    replay.apply(LogBatch((LogItem(ONE, (1, 1), VOTE, entries(2, 2, 1) + entries(3, 5, 4), 2),)))
    replay.apply_after_checkpoint(LogBatch((LogItem(ONE, entries=entries(3, 3, 2), commit=3),)))
    assert replay.replicas[ONE] == RecoveredReplica((1, 1), VOTE, [*entries(2, 2, 1), *entries(3, 3, 2)], 3)
