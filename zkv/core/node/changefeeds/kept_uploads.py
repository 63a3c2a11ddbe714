"""Keeps the pieces of replaced documents for change streams, because a change has only the header of a large value."""

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.large_values.rows import piece_key
from zkv.core.shard.large_values.uploads import UploadKey, UploadRecord
from zkv.core.shard.state_machine import ShardStateMachine

_READS_MAX: Final = 128  # of pieces in one call


class Versions(NamedTuple):
    """The changes that name an upload lie between these versions of its shard."""

    uploaded: int
    unused: int


class KeptUploads:
    """Chooses the unused uploads of one shard that a kept change may name: the newest, up to the history's size.

    Each sequence of changes has this limit, so large cached results do not displace documents.
    Nothing is stored. A new leader notes later versions, and so keeps an upload longer.
    """

    def __init__(self) -> None:
        self._versions: dict[UploadKey, Versions] = {}

    def others(self, machine: ShardStateMachine, unused: Sequence[UploadRecord]) -> list[UploadRecord]:
        """Return those of the unused uploads that may be deleted now."""
        records = {(record.key, record.upload): record for record in unused}
        known = self._versions = {key: one for key, one in self._versions.items() if key in machine.uploads.unnamed}
        for key in [key for key in records if key not in known][:_READS_MAX]:
            known[key] = _versions(machine, records[key])
        others: list[UploadRecord] = []
        sizes: Counter[int] = Counter()  # by the offset of the sequence
        for versions, key in sorted([(known[key], key) for key in records if key in known], reverse=True):
            sequence = machine.history.sequence_of(records[key].key)
            if versions.unused < sequence.dropped or sizes[sequence.offset] >= machine.history.size.bytes_max:
                others.append(records[key])
            else:
                sizes[sequence.offset] += records[key].size
        return others


def _versions(machine: ShardStateMachine, record: UploadRecord) -> Versions:
    last = machine.rows.stored({}, piece_key(record.key, record.upload, len(record.lengths) - 1))
    return Versions(0 if last is None else unpack_row(last).version, machine.counter)
