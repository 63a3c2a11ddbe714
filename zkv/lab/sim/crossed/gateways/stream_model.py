"""Checks what clients have written, copied and streamed against the list of all events of their database."""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, Final, NamedTuple

from bson import Timestamp

from zkv.documents.store.changes.cluster_time import earliest_meant, is_reading_time, stamp_of, timestamp_of
from zkv.lab.loads.driver import Document
from zkv.lab.loads.load import WrongReply, expect
from zkv.testing.checkers.history import ENDLESS_NS

Contents = dict[int, str]  # of a collection: the value of each `_id`; no two writes store the same value
INVALIDATE: Final = "invalidate"
_ENDS: Final = ("drop", "rename")


class Event(NamedTuple):
    """A change event. `names` has its collection, and for a rename also the target."""

    time: Timestamp
    kind: str
    names: tuple[str, ...]
    identity: Any = None
    value: str = ""

    def __repr__(self) -> str:
        return f"<{self.time.time}.{self.time.inc} {self.kind} {'>'.join(self.names)} {self.identity} {self.value}>"


def event_of(fields: Document) -> Event:
    """Convert an event of a stream that has the option `updateLookup`."""
    names = tuple([fields[name]["coll"] for name in ("ns", "to") if name in fields])
    identity, value = fields.get("documentKey", {}).get("_id"), (fields.get("fullDocument") or {}).get("value", "")
    return Event(fields["clusterTime"], fields["operationType"], names, identity, value)


class Commit(NamedTuple):
    """An acknowledged commit and the values that it has stored. `time` is the `operationTime` of a gateway's reply."""

    values: Sequence[str]
    began_ns: int
    ended_ns: int
    time: Timestamp | None = None


class Copy(NamedTuple):
    """The result of a read of a whole collection, and its `operationTime`."""

    name: str
    contents: Contents
    time: Timestamp


@dataclass(slots=True)
class Reading:
    """The events that a client has read from one stream. The `name` "" stands for the database.

    The stream has begun at `time`, or without one at some moment between `began_ns` and `opened_ns`.
    """

    name: str
    time: Timestamp | None = None
    began_ns: int = 0
    opened_ns: int = ENDLESS_NS
    token: Document | None = None
    events: list[Event] = field(default_factory=list)

    @property
    def has_ended(self) -> bool:
        """Whether a drop or rename has ended the stream."""
        return bool(self.events) and self.events[-1].kind == INVALIDATE


def apply_to(contents: Contents, event: Event) -> None:
    """Apply the event of a document to a copy, which may have its effect already."""
    if event.kind == "delete":
        contents.pop(event.identity, None)
    else:
        contents[event.identity] = event.value


class EventLog:
    """All events of a database that began empty. The constructor and the checks raise WrongReply.

    `states` has the collections before each event, and after the last one.
    """

    def __init__(self, events: Sequence[Event]) -> None:
        self.events = list(events)
        self.states: list[dict[str, Contents]] = [{}]
        self._by_value: dict[str, Event] = {}
        for earlier, later in pairwise(events):
            if later.time < earlier.time:
                raise WrongReply(f"the event {later} has an earlier time than {earlier}, which it follows")
        for event in events:
            self.states.append(_after(self.states[-1], event))
            if event.value and self._by_value.setdefault(event.value, event) is not event:
                raise WrongReply(f"the write of {event} has two events")

    def _place_of(self, time: Timestamp) -> int:
        return bisect_left([event.time for event in self.events], time)

    def events_from(self, name: str, time: Timestamp) -> list[Event]:
        """Return the events of a stream that begins at this time."""
        found: list[Event] = []
        for event in self.events[self._place_of(time) :]:
            if not name or name in event.names:
                found.append(event)
                if name and event.kind in _ENDS:
                    return [*found, Event(event.time, INVALIDATE, ())]
        return found

    def time_of(self, commit: Commit) -> Timestamp:
        """Return the time of a commit. Each of its writes must have an event with that time."""
        expect([value for value in commit.values if value not in self._by_value], [], "the writes without an event")
        events = [self._by_value[value] for value in commit.values]
        if any(event.time != events[0].time for event in events):
            raise WrongReply(f"the events of one commit have several times: {events}")
        expect([event for event in self.events if event in events], events, "the order within a commit")
        return events[0].time

    def check_client(self, commits: Sequence[Commit]) -> None:
        """Check that the commits of one client have rising times, or lie after the `operationTime` of each so far."""
        times = [self.time_of(commit) for commit in commits]
        for place, commit in enumerate(commits):
            if commit.time is not None and is_reading_time(stamp_of(commit.time)):  # no stream can begin at it
                continue
            if commit.time is not None and min(times[place:]) < _meant(commit.time):
                raise WrongReply(f"a stream from the time of {commit} lacks a commit at {min(times[place:])}")
            if commit.time is None and place and times[place] <= times[place - 1]:
                raise WrongReply(f"{commit} has {times[place]}, but its client's previous one has {times[place - 1]}")

    def check_copy(self, copy: Copy) -> None:
        """Check that the copy has seen each write before its time: no document has a state that ended before."""
        states = [state.get(copy.name, {}) for state in self.states[self._place_of(_meant(copy.time)) :]]
        for identity in sorted({*states[0], *copy.contents}):
            if all(state.get(identity) != copy.contents.get(identity) for state in states):
                raise WrongReply(f"{copy} lacks a write before its time, when the collection had {states[0]}")

    def check_start_at_time(self, reading: Reading) -> None:
        """Check that the stream has the events from its time on, as far as it was read, and no others."""
        assert reading.time is not None
        # After a fault, any commit can count as late for an inexact time.
        first = reading.time if is_exact(reading.time) else min(reading.events[0].time, reading.time)
        wanted = self.events_from(reading.name, first)[: len(reading.events)]
        expect_events(reading.events, wanted, f"the stream of {reading.name or 'the database'} from {reading.time}")

    def check_start_now(self, reading: Reading, commits: Sequence[Commit]) -> None:
        """Check that a stream of the database has the commits after its start, as far as it was read, and no older."""
        values = {event.value for event in reading.events}
        for commit in commits:
            found = values.intersection(commit.values)
            if found and commit.ended_ns < reading.began_ns:
                raise WrongReply(f"a stream that began at {reading.began_ns} has the earlier {commit}")
            is_due = (found or reading.opened_ns < commit.began_ns) and self.time_of(commit) < reading.events[-1].time
            if is_due and len(found) < len(commit.values):
                raise WrongReply(f"a stream that was open at {reading.opened_ns} lacks events of {commit}")


def is_exact(time: Timestamp | None) -> bool:
    """Whether a stream from this time has no earlier events."""
    return time is None or _meant(time) == time


def _meant(time: Timestamp) -> Timestamp:
    """Return the time itself, or an earlier one if a gateway has marked it as inexact."""
    return timestamp_of(earliest_meant(stamp_of(time)))


def expect_events(found: Sequence[Event], wanted: Sequence[Event], what: str) -> None:
    """Raise WrongReply with the first events that differ, if any do."""
    for place in range(max(len(found), len(wanted))):
        if found[place : place + 1] != wanted[place : place + 1]:
            expect(found[place : place + 4], wanted[place : place + 4], f"after {place} events, {what}")


def _after(before: dict[str, Contents], event: Event) -> dict[str, Contents]:
    state = dict(before)
    contents = dict(state.pop(event.names[0], {}))
    if event.kind not in _ENDS:
        expect(event.identity in contents, event.kind != "insert", f"whether the document exists before {event}")
        apply_to(contents, event)
    if event.kind != "drop":
        state[event.names[-1]] = contents
    return state
