"""What the changes of the table `documents` have in place of a large value."""

from msgspec.structs import replace

from zkv.core.formats.documents import DOCUMENTS
from zkv.core.shard.changefeed.messages import Changes
from zkv.core.shard.large_values.messages import LargeValue
from zkv.core.shard.large_values.rows import document_header
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower


def has_documents(follower: MapFollower, machine: ShardStateMachine) -> bool:
    """Whether the node's map shows that the shard belongs to the table `documents`."""
    table = follower.map.tables.get(machine.descriptor.table) if follower.map is not None else None
    return table is not None and table.name == DOCUMENTS


def with_document_headers(page: Changes) -> Changes:
    """Return the page with bytes for each header. Clients also read these changes without asking for headers."""
    changes = [
        (key, version, document_header(value) if isinstance(value, LargeValue) else value)
        for key, version, value in page.changes
    ]
    return replace(page, changes=tuple(changes))
