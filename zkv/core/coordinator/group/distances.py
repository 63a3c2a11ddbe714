"""The election timeout that the links between the coordinators need.

Only a leader with a lease can change the cluster's setting. So that there is one on slow links too, each coordinator
raises its own timeout. They need not agree (rule 78).
"""

from collections import deque
from typing import Final

from zkv import limits
from zkv.core.multiraft.link_monitor import RAFT_LINK
from zkv.core.protocol.election_time import election_ms_for
from zkv.core.protocol.frames import PeerFrame
from zkv.ids import NodeId

_SAMPLES: Final = 8  # the shortest one counts, so that a pause of a process is no distance
_KEPT_MS: Final = 30_000  # a peer without a newer sample does not count


class Distances:
    """Measures round trips by the timestamps that the frames of other coordinators return."""

    def __init__(self) -> None:
        self._samples: dict[NodeId, deque[int]] = {}
        self._echoed_ms: dict[NodeId, int] = {}

    def received(self, frame: PeerFrame, now_ms: int) -> None:
        """Take a sample if the frame has messages and returns a new timestamp, which may have awaited a heartbeat."""
        echoed_ms = frame.echoed_ms[RAFT_LINK]
        if frame.messages and echoed_ms and echoed_ms != self._echoed_ms.get(frame.sender):
            self._echoed_ms[frame.sender] = echoed_ms
            samples = self._samples.setdefault(frame.sender, deque([0], _SAMPLES))
            samples.append(now_ms - echoed_ms - limits.HEARTBEAT_MS)

    def election_ms(self, now_ms: int) -> int:
        """Return the election timeout that suits the farthest peer."""
        recent = [peer for peer, echoed_ms in self._echoed_ms.items() if now_ms - echoed_ms < _KEPT_MS]
        return election_ms_for(max([min(self._samples[peer]) for peer in recent], default=0))
