"""What Tab offers as a table or a node, in the user's shell and in `zkv shell`. Declare them as `autocompletion`."""

import re
from typing import TYPE_CHECKING, Any, Final

import typer

from zkv.cli.closed_ports import is_closed
from zkv.errors import ZkvError

if TYPE_CHECKING:
    from zkv.core.shardmap.messages import MapSnapshot

_TIMEOUT_S: Final = 1.0


def rejoined(lines: str, place: int) -> dict[str, str]:
    """Return the variables of a Tab in bash with whole words before the cursor, which is in the word at `place`.

    Bash passes a word on each line, and splits `--address=zkv://ann@host:7400` at each of `=`, `:` and `@`.
    """
    words = lines.split("\n")
    before = "\n".join(words[:place])
    whole = re.sub(r"\n([=:@]+)(?:\n(?!-)|(?=\n))", r"\1", before).removesuffix("\n=")
    place_of_whole = place - before.count("\n") + whole.count("\n")
    return {"COMP_WORDS": "\n".join([whole, *words[place:]]), "COMP_CWORD": str(place_of_whole)}


def table_names(context: typer.Context) -> list[str]:
    """Return the tables of the cluster that the line addresses."""
    shard_map = _shard_map(context)
    return [] if shard_map is None else sorted(table.name for table in shard_map.tables)


def node_names(context: typer.Context) -> list[str]:
    """Return the nodes of the cluster that the line addresses."""
    shard_map = _shard_map(context)
    return [] if shard_map is None else sorted(node.node for node in shard_map.nodes)


def _shard_map(context: Any) -> "MapSnapshot | None":
    """Return None if the cluster does not answer soon, because a Tab shows no error."""
    from zkv.cli.options import connected  # its options refer to this module

    if context.parent is not None and _has_address(context.parent) and not _has_address(context):
        context = context.parent
    address = context.params.get("address")
    if not address or is_closed(address):
        return None
    try:
        with connected(address, _TIMEOUT_S) as client:
            return client.shard_map()
    except ZkvError:
        return None


def _has_address(context: typer.Context) -> bool:
    source = context.get_parameter_source("address")
    return source is not None and source.name == "COMMANDLINE"
