"""Decides when a node deletes the engines that it has replaced after damage (rule 77)."""

import logging
import shutil
from collections.abc import Iterable
from pathlib import Path
from threading import Thread
from typing import Final

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.storage.salvage import REPLACED_ROWS, delete_unnamed_files
from zkv.storage.whole_files import sync_names

_KEPT: Final = ".kept"

log = logging.getLogger("zkv.store")


class ReplacedRows:
    """The replaced engines in a data directory. `waiting` has those that are neither deleted nor kept for good.

    They are deleted when each damaged replica has got a snapshot. If one is deleted or continues alone, they may have
    the only remains of its rows, and only an operator removes them.
    """

    def __init__(self, path: Path) -> None:
        self._directory = path / REPLACED_ROWS
        self._damaged: list[LocalReplica[ShardStateMachine]] = []
        self._has_made_room = False
        self.waiting: list[Path] = []

    def wait_for(self, damaged: Iterable[LocalReplica[ShardStateMachine]]) -> None:
        """Begin with the damaged replicas that the node has loaded."""
        self._damaged = list(damaged)
        self.waiting = [one for one in self._directory.glob("*") if one.suffix != _KEPT]

    def maintain(self) -> None:
        """Keep or delete the engines if that is decided. Call it before the turn's rows can be flushed."""
        if any(map(_is_given_up, self._damaged)):
            self._keep()
        elif all(hosted.damaged is None for hosted in self._damaged):
            has_kept = any(self._directory.glob("*" + _KEPT))
            for one in self.waiting if has_kept else [self._directory]:
                Thread(target=shutil.rmtree, args=(one, True), daemon=True).start()  # the next start deletes the rest
        else:
            return
        self.waiting, self._damaged = [], []

    def make_room(self) -> None:
        """Keep only the damaged files. Call it if the disk is low, and each damaged replica knows a sound copy."""
        if not self._has_made_room:
            self._has_made_room = True
            for one in self.waiting:
                Thread(target=delete_unnamed_files, args=(one,), daemon=True).start()

    def _keep(self) -> None:
        log.warning("a damaged replica was not repaired, so %s stays until you remove it", self._directory)
        for one in self.waiting:
            try:
                one.rename(one.with_suffix(_KEPT))
            except OSError as error:
                log.warning("%s cannot be renamed, so the next start may delete it: %s", one, error.strerror)
        sync_names(self._directory)


def _is_given_up(hosted: LocalReplica[ShardStateMachine]) -> bool:
    voters = hosted.replica.membership.voters
    is_alone = all(voter.replica == hosted.replica.id for voter in voters)
    return hosted.destroyed or (hosted.damaged is None and is_alone)
