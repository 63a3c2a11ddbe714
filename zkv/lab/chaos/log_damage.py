"""Damages the log of an ended process as a disk can: a torn tail, or a flipped bit in durable data."""

import os
from pathlib import Path
from random import Random

from zkv.storage import recovery, segment_format
from zkv.storage.disk import Disk
from zkv.storage.recovery import StoredSegment
from zkv.storage.segment_format import END_MARK_BYTES, HEADER_BYTES, RECORD_BYTES


def tear(log: Path, rng: Random) -> str:
    """Append what an unflushed write can leave after a power cut. Returns a description.

    Existing records stay intact, because kill -9 cannot tell which of them were acknowledged.
    """
    last = _read(log)[-1]
    room = last.path.stat().st_size - last.end - RECORD_BYTES - END_MARK_BYTES
    if room < 100:
        return f"no torn record, because {last.path.name} is full"
    body = rng.randbytes(rng.randint(100, min(room, 4_000)))
    record = segment_format.seal(body)
    whole = segment_format.prefix(record, last.header.position_of(last.end), last.header.salt) + record
    match rng.choice(("cut", "holed", "noise")):
        case "cut":
            torn = whole[: rng.randrange(1, len(whole))]
        case "holed":  # a sector in the middle was not written
            at = rng.randrange(RECORD_BYTES, len(whole) - 50)
            torn = whole[:at] + bytes(50) + whole[at + 50 :]
        case _:
            torn = rng.randbytes(len(whole))
    with last.path.open("r+b") as file:
        file.seek(last.end)
        file.write(torn)
    return f"{len(torn)} bytes of a torn record at byte {last.end} of {last.path.name}"


def flip(log: Path, rng: Random) -> str:
    """Flip one bit of a record that a later record proves durable. Returns a description."""
    candidates = [(segment, _record_ends(segment)) for segment in _read(log)]
    # The last record of the newest segment may count as a torn tail, so it is excluded.
    spans = [(segment, end) for segment, ends in candidates[:-1] for end in ends[-1:]]
    segment, ends = candidates[-1]
    spans += [(segment, ends[-2])] if len(ends) > 1 else []
    segment, end = rng.choice(spans)
    at, bit = rng.randrange(HEADER_BYTES, end), rng.randrange(8)
    with segment.path.open("r+b") as file:
        file.seek(at)
        (byte,) = file.read(1)
        file.seek(at)
        file.write(bytes([byte ^ 1 << bit]))
        os.fsync(file.fileno())
    return f"bit {bit} of byte {at} of {segment.path.name}"


def _read(log: Path) -> list[StoredSegment]:
    found = recovery.read(log, Disk())
    assert found is not None, f"a node that served has a log in {log}"
    return found.needed


def _record_ends(segment: StoredSegment) -> list[int]:
    """The end offsets of the segment's records."""
    return [end for end, _ in segment_format.records(segment.path.read_bytes(), segment.header)]
