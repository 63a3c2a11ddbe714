"""Finds the uploads that no row names, and proposes to delete their pieces (rule 56).

Each node measures by its own clock how long an upload has not changed. Followers do that too, so a change of leader
does not delay the deletion.
"""

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.changefeeds.document_changes import has_documents
from zkv.core.node.changefeeds.kept_uploads import KeptUploads
from zkv.core.node.downloads import Downloads
from zkv.core.node.read_views.read_views import ReadViews
from zkv.core.raft.messages import EntryKind
from zkv.core.raft.replica import Role
from zkv.core.shard.large_values.messages import DropUploads, encode
from zkv.core.shard.large_values.uploads import UploadKey, UploadRecord
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.map_follower import MapFollower
from zkv.ids import ShardId

Seen = dict[UploadKey, tuple[UploadRecord, int]]  # each record, and since when it is known


class UploadCleaner:
    """Watches the uploads that no row names, in all shards of one node."""

    def __init__(
        self, host: MultiRaft[ShardStateMachine], read_views: ReadViews, downloads: Downloads, follower: MapFollower
    ) -> None:
        self._host = host
        self._read_views = read_views
        self._downloads = downloads
        self._follower = follower
        self._kept: dict[ShardId, KeptUploads] = {}
        self._seen: dict[ShardId, Seen] = {}

    def run(self) -> None:
        """Note since when each unnamed upload is unchanged, and propose to delete the old ones in led shards.

        The caller runs this about once a second.
        """
        now_ms = self._host.now_ms
        being_read = self._downloads.uploads(now_ms)
        before, self._seen = self._seen, {}
        self._kept = {shard: kept for shard, kept in self._kept.items() if shard in before}
        for shard, hosted in self._host.hosted.items():
            machine = hosted.machine
            if machine is None or not machine.uploads.unnamed:
                continue
            self._host.budget.spend("uploads", len(machine.uploads.unnamed), now_ms)
            known = before.get(shard, {})
            seen = self._seen[shard] = {
                key: known[key] if key in known and known[key][0] is record else (record, now_ms)
                for key, record in machine.uploads.unnamed.items()
            }
            if hosted.replica.role is Role.LEADER and hosted.replica.is_current and shard not in self._read_views:
                unused = self._unused(machine, {key: one for key, one in seen.items() if key not in being_read})
                if machine.rows.keeps_changes and (
                    self._follower.map is None or has_documents(self._follower, machine)
                ):
                    unused = self._kept.setdefault(shard, KeptUploads()).others(machine, unused)
                self._propose(hosted, unused)

    def _unused(self, machine: ShardStateMachine, seen: Seen) -> list[UploadRecord]:
        """Return the uploads that have been unnamed for long enough.

        An upload stays while its shard is frozen, its key is locked, or an older read view is open: a row of that read
        view may still name it.
        """
        if machine.merging.state.frozen is not None:
            return []
        now_ms, pinned_ms = self._host.now_ms, self._read_views.pinned_since_ms(machine.descriptor.table)
        unused: list[UploadRecord] = []
        for record, since_ms in seen.values():
            kept_ms = limits.REPLACED_PIECES_MS if record.is_ended else limits.UPLOAD_IDLE_MS
            if now_ms - since_ms < kept_ms or since_ms >= pinned_ms or machine.transactions.is_locked(record.key):
                continue
            unused.append(record)
        return unused

    def _propose(self, hosted: LocalReplica[ShardStateMachine], unused: list[UploadRecord]) -> None:
        """Propose to delete the first of these uploads, about PIECES_MAX pieces at most."""
        due: list[tuple[bytes, int, int]] = []
        pieces = 0
        for record in unused:
            due.append((record.key, record.upload, record.size))
            pieces += len(record.lengths)
            if pieces >= limits.PIECES_MAX:
                break
        if due:
            self._host.activate(hosted).propose(EntryKind.DROP_UPLOADS, encode(DropUploads(tuple(due))))
