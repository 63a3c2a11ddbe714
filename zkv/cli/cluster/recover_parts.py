"""The last step of a recovery: deletes and lists what has lost a part."""

from collections.abc import Sequence

import zkv
from zkv.client.runners import run
from zkv.core.control_characters import escaped
from zkv.errors import ZkvError
from zkv.lost_parts.losses import Loss as Loss


def clean_up(client: zkv.Client, losses: Sequence[Loss]) -> None:
    """Repair the tables with these ranges, and print each change. All shards of these tables must serve.

    If a table fails, the others are still repaired, and its ZkvError is raised at the end.
    """
    from zkv.client.documents.blocking import environment  # other commands need not load documents and Redis
    from zkv.lost_parts.tables import repair_table

    errors: list[ZkvError] = []
    for table in client.shard_map().tables:
        if own := [loss for loss in losses if loss.table == table.table]:
            try:
                run(client.ask, repair_table(table, own, environment, _print))
            except ZkvError as error:
                _print(f"Table {table.name} can still have incomplete data; repeat this command. Cause: {error.what}")
                errors.append(error.with_effect("unknown"))
    if errors:
        raise errors[0]


def _print(sentence: str) -> None:
    print(escaped(sentence), flush=True)
