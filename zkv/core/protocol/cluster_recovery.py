"""Messages of `zkv recover cluster`, and the nodes' copy of the cluster's settings."""

from typing import Annotated, Final

from msgspec import Meta

from zkv.core.message import Message
from zkv.core.protocol.messages import Register, StatsRequest
from zkv.core.shardmap.messages import MapSnapshot
from zkv.ids import NodeId, ReplicaId, ShardId

RECOVERY_ADVICE: Final = "if a majority is lost for good, run `zkv recover cluster`"
NO_MAP: Final = "has no shard map yet, and waits for other coordinators or nodes; its log says what is missing"


class SurveyRequest(StatsRequest, tag=240, frozen=True, gc=False):
    """Administrator to a node or to any coordinator: report what this process still has."""


class CopyState(Message, frozen=True, gc=False):
    """How good one replica is.

    It has all writes that are older than `complete_ms_ago`; -1: no such time is known since the start of its node.
    With `may_merge`, it may commit a merge of its right neighbour as soon as it leads.
    """

    is_sound: bool
    last_term: int
    last_index: int
    complete_ms_ago: int
    may_merge: bool


class NodeSurvey(Message, tag=241, frozen=True, gc=False):
    """A node's reply to SurveyRequest: what it would register with, its shard map, and the state of its replicas."""

    id: int
    register: Register
    map: MapSnapshot | None
    copies: dict[ReplicaId, CopyState]


class CoordinatorSurvey(Message, tag=242, frozen=True, gc=False):
    """A coordinator's reply to SurveyRequest.

    `replica` is 0 if it has none. `group` names the coordinators that it knows to be up, including itself. `addresses`
    are those of processes that it knows, and that its map may lack.
    """

    id: int
    name: NodeId
    replica: ReplicaId
    leads: bool
    map: MapSnapshot | None
    group: tuple[NodeId, ...]
    addresses: tuple[str, ...]


Survey = NodeSurvey | CoordinatorSurvey


class RecoverCluster(Message, tag=243, frozen=True, gc=False):
    """Administrator to a coordinator: found a new coordinator group, and rebuild the map without the `lost` nodes.

    `map_version` is that of the newest surviving map. The request has no effect on a map that was recovered since. The
    coordinator replies at once, and rebuilds the map when all `survivors` have sent theirs.
    """

    id: int
    cluster: Annotated[int, Meta(ge=1)]
    map_version: Annotated[int, Meta(ge=0, le=2**56)]
    survivors: tuple[NodeId, ...]
    lost: tuple[NodeId, ...]


class SettingsCopy(Message, tag=244, frozen=True, gc=False):
    """The settings that the shard map does not show, as of the map's `version`. Only coordinators decode them.

    The leader sends them to each node, which confirms the version with empty `settings`. A node returns them to a
    coordinator that has lost its map.
    """

    version: int
    settings: bytes = b""
    chosen: dict[str, int] = {}  # noqa: RUF012  # the settings of the cluster, for `Setting.of`


class RecoveryNotice(Message, tag=248, frozen=True, gc=False):
    """A process of a recovered cluster, in reply to a node: what its map of this `version` says (rule 84).

    `incarnation` names the data directory that the map has under the receiver's name; 0: it has none. `eras` has the
    era of terms of each recovered shard.
    """

    cluster: int
    version: int
    incarnation: int
    eras: dict[ShardId, int]
