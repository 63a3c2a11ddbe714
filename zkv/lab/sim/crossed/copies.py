"""The use "copies": reads that copies of collections answer must be linearizable (rule 117). It runs `CopiedReads`.

The load reads plain, sharded and cut collections and a tenant's, amid transactions, drops, renames, restores and
migrations.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random
from typing import Final

from zkv.documents.store.layout import keys
from zkv.lab.loads.copies.load import CopiedReads
from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Scale
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.document_transactions import BorderedLoad, DocumentTransactionLoad
from zkv.lab.sim.crossed.events import CUT_NETWORK, cut_off_leader
from zkv.lab.sim.crossed.scene import Moment, Scene

COPIES: Final = CopiedReads.name
_SCALE: Final = Scale(pause_s=0.15, padding=0, key_uses=0)
_PLACES: Final = (Place(keys.TABLE),)


def copy_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw limits with which a load needs several scans, a refresh ends early, changes get lost, and readers pause."""
    del uses
    return {
        "zkv.documents.store.layout.limits.PAGE_ROWS": rng.choice([2, 1_000, 1_000]),
        "zkv.documents.store.copies.copy.HELD_BYTES": rng.choice([500, 100_000]),
        "zkv.documents.limits.SLICE_STEPS": rng.choice([10, 20_000]),
        "KEPT_CHANGES_BYTES": rng.choice([8_000, 1 << 26, 1 << 26]),
    }


class _AimedReads(CopiedReads, BorderedLoad):
    """Lets shots aim at the calls, and counts the events that hit them."""

    def __init__(self, driver: Driver, scene: Scene) -> None:
        super().__init__(driver, scene.world.rng(COPIES), _SCALE, COPIES, scene.lengthened_ms(1))
        self._scene = scene

    @contextmanager
    def in_progress(self) -> Iterator[None]:
        with self._scene.coverage.using(COPIES, _PLACES):
            yield
            self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)


class CopyLoad(DocumentTransactionLoad):
    """Runs the use "copies". The use itself drops and restores its collections."""

    use = _AimedReads

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        super().__init__(scene, uses)
        self.events = {CUT_NETWORK: cut_off_leader}
