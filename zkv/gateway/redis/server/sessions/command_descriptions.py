"""COMMAND and the HELP subcommands, made from the declarations. Importing this module completes the table."""

from functools import cache, partial
from typing import Final

from zkv.gateway.redis.commands import registry
from zkv.gateway.redis.commands.all import GROUPS
from zkv.gateway.redis.commands.flags import BLOCKS, NOT_IN_SCRIPTS, PUBLISHES, RUNS_SCRIPT
from zkv.gateway.redis.commands.registry import COMMANDS, SUBCOMMANDS, Command, Context, find_command, no_keys
from zkv.gateway.redis.commands.required_rights import ANY_USER, LISTEN, READ
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, RedisError, Reply
from zkv.gateway.redis.server.sessions import (
    acl,
    cluster,
    config_commands,
    database_commands,
    hello_auth_client,
    info_and_slowlog,
    sentinel,
    subscriptions,
    tracking,
    transactions,
)
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session

_SESSION_GROUPS: Final = {
    "connection": (hello_auth_client, tracking),
    "server": (database_commands, info_and_slowlog, config_commands, acl),
    "cluster": (cluster,),
    "sentinel": (sentinel,),
    "pubsub": (subscriptions,),
    "transactions": (transactions,),
}
_GROUP_OF_MODULE: Final = {one.__name__: name for name, some in (GROUPS | _SESSION_GROUPS).items() for one in some}
_KEY_PLACES: Final[dict[registry.KeyFinder, tuple[int, int, int]]] = {  # first, last, step
    no_keys: (0, 0, 0),
    registry.first_key: (1, 1, 1),
    registry.two_keys: (1, 2, 1),
    registry.all_keys: (1, -1, 1),
    registry.all_but_last: (1, -2, 1),
    registry.every_second: (1, -1, 2),
}


@session_command("command", 1, "Describe all commands", right=ANY_USER)
@session_command("command|info", -2, "Describe some commands", right=ANY_USER)
async def _command_info(session: Session, words: Words) -> Reply:
    return [_info(name) if name in COMMANDS or name in SUBCOMMANDS else None for name in _names(words)]


@session_command("command|docs", -2, "Summarize commands", right=ANY_USER)
async def _command_docs(session: Session, words: Words) -> Reply:
    return {name.encode(): _docs(name) for name in _names(words) if name in COMMANDS or name in SUBCOMMANDS}


@session_command("command|count", 2, "Count the commands", right=ANY_USER)
async def _command_count(session: Session, words: Words) -> Reply:
    return len(_names(()))


@session_command("command|list", -2, "List the names of the commands", right=ANY_USER)
async def _command_list(session: Session, words: Words) -> Reply:
    if words and (len(words) != 3 or [word.upper() for word in words[:2]] != [b"FILTERBY", b"PATTERN"]):
        raise RedisError(SYNTAX_ERROR)
    wanted = compile_glob(words[2].lower() if words else b"*")
    return list(filter(wanted.fullmatch, [name.encode() for name in dict.fromkeys((*COMMANDS, *SUBCOMMANDS))]))


@session_command("command|getkeys", -3, "Find the keys among the words of a command", right=ANY_USER)
async def _command_getkeys(session: Session, words: Words) -> Reply:
    command, arguments = find_command(words)
    if command is None:
        raise RedisError("ERR Invalid command specified")
    command.check_arity(arguments)
    keys = command.keys(arguments)
    if not keys:
        raise RedisError("ERR The command has no key arguments")
    return list(keys)


def _names(words: Words) -> list[str]:
    """Return the words in lower case. Without words, return the names of all commands, without subcommands."""
    given = [word.decode("latin-1").lower() for word in words]
    return given or [*dict.fromkeys([name.partition("|")[0] for name in COMMANDS])]


@cache
def _info(name: str) -> Reply:
    subcommands = [_info(one.name) for one in SUBCOMMANDS.get(name, ())]
    command = COMMANDS.get(name)
    if command is None:
        return [name.encode(), -2, [], 0, 0, 0, [], [], [], subcommands]
    flags = {
        "write": command.writes,
        "readonly": command.right is READ,
        "pubsub": command.right is LISTEN or command.flags & PUBLISHES,
        "noscript": command.needs_session or command.flags & (RUNS_SCRIPT | NOT_IN_SCRIPTS),
        "blocking": command.flags & BLOCKS,
        "no_auth": not command.right.needs_login,
        "movablekeys": command.keys not in _KEY_PLACES,
    }
    first, last, step = _KEY_PLACES.get(command.keys, (0, 0, 0))
    first, last = [place + name.count("|") if place > 0 else place for place in (first, last)]
    shown = [flag for flag, has in flags.items() if has]
    return [name.encode(), -1 if subcommands else command.arity, shown, first, last, step, [], [], [], subcommands]


def group_of(command: Command) -> str:
    """Return the name of the command group, such as "string", under which Redis documents this command."""
    handler = command.run_in_session if command.needs_session else command.run
    return _GROUP_OF_MODULE.get(handler.__module__, "server")


@cache
def _docs(name: str) -> Reply:
    command = COMMANDS.get(name) or SUBCOMMANDS[name][0]
    summary = command.help if name in COMMANDS else f"See {name.upper()} HELP"
    docs: dict[Reply, Reply] = {b"summary": summary.encode(), b"group": group_of(command).encode()}
    if name in SUBCOMMANDS:
        docs[b"subcommands"] = {one.name.encode(): _docs(one.name) for one in SUBCOMMANDS[name]}
    return docs


def _help(name: str, c: Context) -> Reply:
    lines = [f"{name.upper()} has these subcommands:"]
    for command in SUBCOMMANDS[name]:
        lines += [command.name.partition("|")[2].upper(), f"    {command.help}."]
    return lines


for _name in [*SUBCOMMANDS]:
    registry.declare(Command(f"{_name}|help", 2, no_keys, "List the subcommands", ANY_USER, 0, partial(_help, _name)))
