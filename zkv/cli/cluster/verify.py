"""`zkv verify`: compare the replicas of each shard."""

import secrets
from collections import Counter
from typing import Annotated, Final

import typer

import zkv
from zkv.cli import options as o
from zkv.cli.completion import table_names
from zkv.cli.file_progress import progress
from zkv.cli.render import print_json
from zkv.client.runners import run
from zkv.core.client.read_views.verification import ShardResult, Verification
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import NoSuchTable

_PROBLEMS: Final = {
    "differs": "differs from the majority at log index {entry}",
    "disputed": "differs from another one at log index {entry}, and no majority agrees",
    "not compared": "was not compared: {reason}",
}


def verify(
    table: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Compare only this table. It can be repeated.", autocompletion=table_names),
    ] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Compare the replicas of each shard while the cluster serves, and name those that differ.

    Each replica hashes its rows as of the same log index. The command changes nothing, and needs the right to read.
    Exit code: 1 if a replica differs, otherwise 4 if one could not be compared, otherwise 0.

    Example: zkv verify --table default
    """
    with o.connected(address, timeout) as client:
        shards = _compare(client, table or [])
    counts = Counter(one.result for shard in shards for one in shard.replicas)
    code = o.FAILED if counts["differs"] or counts["disputed"] else o.UNAVAILABLE if counts["not compared"] else 0
    if as_json:
        rows = [shard._asdict() | {"replicas": [one._asdict() for one in shard.replicas]} for shard in shards]
        print_json({"passed": not code, "shards": rows})
    else:
        for shard in shards:
            _print_problems(shard)
        totals = ", ".join(f"{count} {result}" for result, count in counts.most_common())
        print(f"{'failed' if code else 'passed'}; shards: {len(shards)}; replicas: {totals or 0}")
    if code:
        raise typer.Exit(code)


class _Finished:
    """The position of the progress bar, which counts the `shards` that have a result."""

    def __init__(self) -> None:
        self.shards: list[ShardResult] = []

    def tell(self) -> int:
        return len(self.shards)


def _compare(client: zkv.Client, names: list[str]) -> list[ShardResult]:
    shard_map, finished = ShardMap(client.shard_map()), _Finished()
    for name in names:
        if name not in shard_map.tables_by_name:
            raise NoSuchTable(f"there is no table {name!r}")
    tables = [shard_map.tables_by_name[name] for name in sorted(set(names or shard_map.tables_by_name))]
    with progress("rows hashed", finished, sum(len(shard_map.shards_of(one.table)) for one in tables)) as report:
        verification = Verification(shard_map, secrets.randbits(61), report)
        finished.shards = verification.results
        for one in tables:
            run(client.ask, verification.compare_table(one.name))
    return verification.results


def _print_problems(shard: ShardResult) -> None:
    for one in shard.replicas:
        if one.result in _PROBLEMS:
            problem = _PROBLEMS[one.result].format(entry=shard.entry, reason=one.reason)
            print(f"table {shard.table}, shard {shard.shard}: the replica on {one.node} {problem}")
