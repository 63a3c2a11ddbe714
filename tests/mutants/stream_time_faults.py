"""Faults in commit times and in the merge of change streams that the crossed use "stream times" finds."""

from tests.mutants.mutant import Edit, Mutant

_KINDS = ("crossed", "stream times", "split", "merge", "gateway kill", "wrong clock")
_PAGE = "core/node/changefeeds/timed_page"
_FEED = "documents/store/change_streams/merged_feed"


def _fault(name: str, rule: str, breaks: str, module: str, old: str, new: str) -> Mutant:
    return Mutant(name, rule, breaks, (Edit(f"zkv/{module}.py", old, new),), seeds=30, include=_KINDS)


FAULTS = (
    _fault(
        "participant keeps the time of its prepare",
        "95",
        "the events of one transaction have several times",
        "core/shard/state_machine",
        "times.get(transaction, 0)",
        "0",
    ),
    _fault(
        "resolved time passes a prepared write",
        "96",
        "a stream returns a later event before those of a transaction",
        _PAGE,
        "        resolved = machine.transactions.before_all(writers_of(machine, selection), closed)",
        "        resolved = closed",
    ),
    _fault(
        "resolved time passes a proposed write",
        "96",
        "a copy and the stream from its time both lack a write",
        "core/node/times/leader_times",
        "proposed.time < closed and",
        "False and",
    ),
    _fault(
        "seek takes a mark with a time that is too early",
        "97",
        "a stream from a time lacks its first events",
        "core/shard/times/shard_times",
        "Mark(counter, self.last,",
        "Mark(counter, kept[-1].time if kept else self.last,",
    ),
    _fault(
        "commit times follow the fastest clock",
        "98",
        "one wrong clock moves the times of all events",
        "core/coordinator/nodes/time_of_day",
        "offsets[(len(offsets) - 1) // 2], offsets[len(offsets) // 2]",
        "offsets[-1], offsets[-1]",
    ),
    _fault(
        "stream waits for only one resolved shard",
        "99",
        "the times of events fall, and a resumed stream skips some",
        _FEED,
        "None, feed.resolved",
        "None, max(one.resolved for one in feed.ranges)",
    ),
    Mutant(
        "commit times stand still after a correction of the clocks",
        "98",
        "shards set no marks for hours, so a stream from a new copy is refused",
        (Edit("zkv/core/coordinator/nodes/time_of_day.py", "later_by(self.highest, step_ms)", "self.highest"),),
        seeds=0,
        tests=("tests/core/coordinator/test_time_of_day.py",),
        why="simulated shards do not drop their changes so soon",
    ),
    Mutant(
        "the time of a read is inexact after a correction of the clocks",
        "98",
        "a stream from a new copy repeats old events, or is refused",
        (Edit("zkv/gateway/mongo/operation_time.py", " and not only_reads", ""),),
        seeds=5,
        include=("crossed", "stream times", "corrected clocks"),
    ),
)
