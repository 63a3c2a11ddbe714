"""The Redis commands, by their groups."""

from collections import defaultdict
from collections.abc import Iterator

from tools.reference.markdown import link, names, sentence, table
from zkv.core.access.rules import CLUSTER
from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.registry import COMMANDS, Command
from zkv.gateway.redis.commands.required_rights import WRITE_ALL, Need
from zkv.gateway.redis.server.sessions.command_descriptions import group_of

_TITLES = {
    "generic": "General",
    "string": "Strings",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "geo": "Positions",
    "hyperloglog": "HyperLogLog",
    "transactions": "Transactions",
    "scripting": "Scripts and functions",
    "pubsub": "Publish and subscribe",
    "connection": "Connection",
    "server": "Server",
    "cluster": "Redis Cluster",
    "sentinel": "Sentinel",
}


def paragraphs() -> Iterator[str]:
    """See `pages`."""
    groups: dict[str, list[Command]] = defaultdict(list)
    for name, command in sorted(COMMANDS.items()):
        if not name.endswith("|help"):
            groups[_TITLES[group_of(command)]].append(command)
    yield "Redis commands"
    yield (
        f"The gateway has these {len({name.partition('|')[0] for name in COMMANDS})} commands, with the arguments of "
        "Redis 7.4. A command with subcommands also has `HELP`. See the [guide](../guides/redis.md) and the "
        "[differences](compatibility.md)."
    )
    yield (
        "Rights apply once the cluster has [users](../operate/security.md). A right without a table is one on the "
        "table of the selected database. `*` stands for the cluster."
    )
    yield " · ".join(map(link, _TITLES.values()))
    for title in _TITLES.values():
        yield f"## {title}"
        yield table(("command", "purpose", "right"), map(_row, groups[title]))


def _row(command: Command) -> tuple[str, str, str]:
    purpose = sentence(command.help) + (" Can block." if command.flags & BLOCKS else "")
    return f"`{command.name.upper().replace('|', ' ')}`", purpose, _right(command.right)


def _right(need: Need) -> str:
    if need.tables is None:
        return need.right.name.lower()
    if not need.tables:
        return "a login" if need.needs_login else "none"
    tables = names("*" if name == CLUSTER else name for name in need.tables)
    return f"{need.right.name.lower()} on {'all databases' if need is WRITE_ALL else tables}"
