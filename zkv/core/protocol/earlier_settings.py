"""Translates between SetSettings and the six messages that change settings in protocol 6."""

from collections.abc import Mapping
from typing import Any, Final

from msgspec import structs

from zkv.core.protocol import settings as s
from zkv.core.protocol.election_time import SetElectionTime
from zkv.core.protocol.gathering import SetGathering
from zkv.core.protocol.messages import ChangeSettings, SetMergeThresholds, SetSplitThresholds
from zkv.core.protocol.scrubbing import SetScrub

EarlierChange = ChangeSettings | SetSplitThresholds | SetMergeThresholds | SetGathering | SetScrub | SetElectionTime
SettingsChange = s.SetSettings | EarlierChange

# For each message: the value that means "unchanged", and the settings in the order of its fields.
_FORMS: Final[dict[type[EarlierChange], tuple[int | None, tuple[s.Setting, ...]]]] = {
    ChangeSettings: (None, (s.BALANCE, s.GRACE_MS, s.MOVES_PER_NODE, s.SNAPSHOT_RATE)),
    SetSplitThresholds: (-1, (s.SPLIT_BYTES, s.SPLIT_REQUESTS, s.HOT_MS)),
    SetMergeThresholds: (-1, (s.MERGE_BYTES, s.COLD_MS)),
    SetGathering: (None, (s.GATHERS,)),
    SetScrub: (None, (s.SCRUB_RATE, s.SCRUB_EVERY_S)),
    SetElectionTime: (None, (s.ELECTION_MS,)),
}


def in_present_form(change: SettingsChange) -> s.SetSettings:
    """Return the SetSettings with the same effect as the message."""
    if isinstance(change, s.SetSettings):
        return change
    unchanged, settings = _FORMS[type(change)]
    given = zip(settings, structs.astuple(change)[1:], strict=True)
    return s.SetSettings(change.id, {one.name: int(value) for one, value in given if value != unchanged})


def next_earlier_change(wanted: Mapping[str, int]) -> tuple[EarlierChange, dict[str, int]]:
    """Return a message of protocol 6 that sets some of these settings, and the settings that remain."""
    for kind, (unchanged, settings) in _FORMS.items():
        names = {one.name for one in settings}
        if not names.isdisjoint(wanted):
            fields: list[Any] = [one.of(wanted) if one.name in wanted else unchanged for one in settings]
            return kind(0, *fields), {name: value for name, value in wanted.items() if name not in names}
    assert not wanted, "the caller has refused the settings of later protocols"
    return ChangeSettings(0), {}
