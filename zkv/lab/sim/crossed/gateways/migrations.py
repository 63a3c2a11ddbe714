"""The use "migrations": two Python clients keep migrating the collection of the use "shard keys" (rule 89).

The migration copies a counter that the other clients increment. The model knows nothing of the copy, so each write that
a migration undoes contradicts a history.
"""

from collections.abc import Sequence
from typing import Final

from zkv.client.documents.blocking import new_store
from zkv.client.runners import run_async
from zkv.documents.migrations import Migration, Outcome, migrate_documents
from zkv.documents.store.layout.collection import Namespace
from zkv.lab.loads.driver import DATABASE
from zkv.lab.loads.load import Step, expect
from zkv.lab.sim.crossed.gateways.orders import explained
from zkv.lab.sim.crossed.gateways.shard_keys import NAME, RESIDENTS, ShardKeys

MIGRATIONS: Final = "migrations"
_OUTDATED: Final = {"_id": {"$nin": list(RESIDENTS)}, "$expr": {"$ne": ["$copy", "$n"]}}
_COPY: Final = Migration("copy", _OUTDATED, lambda document: document | {"copy": document["n"]})


class Migrations(ShardKeys):
    """Migrates documents while they are inserted, moved and deleted."""

    name = MIGRATIONS

    def steps(self) -> Sequence[Step]:
        """Return the steps of the writers and the reader, and of two migrations."""
        return [*super().steps(), self._migrate, self._migrate]

    async def _migrate(self) -> None:
        """Run the migration, which must visit each resident once, although they move."""
        outcomes: list[Outcome] = []
        namespace = Namespace(DATABASE, NAME)
        steps = migrate_documents(new_store(), namespace, [_COPY], dict, outcomes.extend, writes=True)
        with explained(self.scene, self.scene.now_ns()):
            await run_async(self.driver.client.ask, steps)
        visited = [one.document["_id"] for one in outcomes if one.document["_id"] in RESIDENTS]
        expect(sorted(visited), list(RESIDENTS), "the residents that a migration has visited")
