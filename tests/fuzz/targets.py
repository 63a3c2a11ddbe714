"""All decoders of external bytes, with the errors that they may raise and a generator of valid input."""

import io
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.fuzz.random_values import RandomValues
from zkv.core.client.scan import Scan
from zkv.core.coordinator.state.state import MapCommand, decode_command
from zkv.core.protocol.frames import PeerFrame
from zkv.core.raft.membership import decode_membership
from zkv.core.raft.messages import LogBatch, Membership
from zkv.core.shard import records
from zkv.core.shard.commands import WriteGroup
from zkv.core.snapshot.messages import ResumeCredit, SnapshotBlock, SnapshotChunk, SnapshotDigest, SnapshotOffer
from zkv.errors import BadFrame, InvalidRequest
from zkv.files.formats import Format, read_lines, write_row
from zkv.ids import NodeId
from zkv.storage import recovery, segment_format
from zkv.storage.disk import Disk
from zkv.storage.errors import CorruptionError
from zkv.storage.segment_file import segment_path
from zkv.testing.checkers.history import Call, from_lines, to_lines
from zkv.wire import codec

Fresh = Callable[[RandomValues], bytes]
Take = Callable[[bytes], object]


@dataclass(frozen=True)
class Target:
    """`take` decodes the bytes, or raises one of `refusals` and no other error."""

    name: str
    fresh: Fresh
    take: Take
    refusals: tuple[type[Exception], ...]


def _encoded(kind: object) -> Fresh:
    return lambda random_values: codec.encode(random_values.value(kind))


def _round_trip(decode: Take) -> Take:
    """Return a decoder that also checks that the decoded value survives a second round."""

    def take(frame: bytes) -> object:
        value = decode(frame)
        written = codec.encode(value)
        assert codec.encode(decode(written)) == written, f"{value} changes when it is encoded again"
        return value

    return take


def _snapshot_frame(random_values: RandomValues) -> bytes:
    stream = tuple(
        [
            random_values.value(SnapshotOffer | SnapshotChunk | SnapshotBlock | ResumeCredit | SnapshotDigest)
            for _ in range(2)
        ]
    )
    return codec.encode(PeerFrame(1, NodeId("n1"), 1, stream, protocol=4))  # type: ignore[arg-type]  # random values


_SALT = 7
_DIRECTORY = Path("log")


class _OneSegment(Disk):
    """A directory with one file of the given content."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def files(self, folder: Path, suffix: str) -> list[Path]:
        return [segment_path(folder, 1)]

    def read(self, path: Path, most: int = -1) -> bytes:
        return self._data if most < 0 else self._data[:most]


def _recover(data: bytes) -> object:
    return recovery.read(_DIRECTORY, _OneSegment(data))


def _segment(bodies: list[bytes]) -> bytes:
    header = segment_format.SegmentHeader(_SALT, True, 1, 0)
    data = header.encode()
    for body in bodies:
        sealed = segment_format.seal(body)
        data += segment_format.prefix(sealed, header.position_of(len(data)), _SALT) + sealed
    return data + bytes(50)


def _valid_segment(random_values: RandomValues) -> bytes:
    return _segment([codec.encode(random_values.value(LogBatch)) for _ in range(3)])


def _sealed_record(body: bytes) -> object:
    """Decode a record with a valid checksum and any content, such as another version could have written."""
    return _recover(_segment([codec.encode(LogBatch(())), body]))


def _rows(form: Format) -> Target:
    def fresh(random_values: RandomValues) -> bytes:
        write = write_row(form)
        rows = [(b"k%d" % number, bytes(random_values.value(bytes))) for number in range(3)]  # type: ignore[call-overload]
        return b"".join(write(key, value) for key, value in rows)

    return Target(
        f"imported rows, {form.value}", fresh, lambda data: list(read_lines(io.BytesIO(data), form)), (InvalidRequest,)
    )


def _cursor(data: bytes) -> object:
    return Scan("default", cursor=data.decode("latin-1"))


def _payload(name: str, kind: object, decode: Take, *refusals: type[Exception]) -> Target:
    return Target(name, _encoded(kind), _round_trip(decode), refusals)


TARGETS = (
    _payload("frames to a node", codec.ToNode, codec.decode_to_node, BadFrame),
    _payload("frames to a coordinator", codec.ToCoordinator, codec.decode_to_coordinator, BadFrame),
    _payload("frames from a coordinator", codec.FromCoordinator, codec.decode_from_coordinator, BadFrame),
    _payload("frames to a client", codec.ToClient, codec.decode_to_client, BadFrame),
    _payload("broadcasts of the map", codec.Broadcast, codec.decode_broadcast, BadFrame),
    Target("snapshot streams", _snapshot_frame, _round_trip(codec.decode_to_node), (BadFrame,)),
    Target("log segments", _valid_segment, _recover, (CorruptionError,)),
    Target("log records", _encoded(LogBatch), _sealed_record, (CorruptionError,)),
    _payload("log entries: batches", tuple[WriteGroup, ...], records.decode_batch, ValueError),
    _payload("log entries: memberships", Membership, decode_membership, ValueError),
    _payload("log entries: map commands", MapCommand, decode_command, BadFrame),
    _payload("engine rows: applied", records.Applied, records.decode_applied, ValueError),
    _payload("engine rows: descriptors", records.ReplicaRecord, records.decode_replica_record, ValueError),
    _payload("engine rows: drafts", records.PartialSnapshotRecord, records.decode_partial_snapshot, ValueError),
    _payload("engine rows: sessions", records.SessionRecord, records.decode_session, ValueError),
    *(_rows(form) for form in Format),
    Target("scan cursors", lambda random_values: b"fK2FiYw==", _cursor, (InvalidRequest,)),
    Target(
        "histories",
        lambda random_values: b"".join(to_lines([random_values.value(Call)])),  # type: ignore[list-item]  # random values
        lambda data: from_lines(data.split(b"\n")),
        (ValueError,),
    ),
)
