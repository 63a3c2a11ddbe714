"""The right of each Redis command. A change shows in redis_rights.txt, which `--rewrite` records again."""

from pathlib import Path

from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.rights import BEFORE_LOGIN, RULES
from zkv.gateway.redis.service import COMMAND_MODULES
from zkv.gateway.redis.sessions.registry import SESSION_COMMANDS

assert COMMAND_MODULES  # the table is complete


def declared_right(name: str) -> str:
    if name in BEFORE_LOGIN:
        return "none"
    if name not in RULES:
        return f"{'write' if COMMANDS[name].writes else 'read'} database"
    right, tables = RULES[name]
    if tables == ():
        return "login"
    return f"{right} {'database' if tables is None else ','.join([table or '*' for table in tables])}"


def test_rights_are_the_recorded_ones(rewrite: bool) -> None:
    path = Path(__file__).with_name("redis_rights.txt")
    lines = [f"{name} {declared_right(name)}\n" for name in sorted({*COMMANDS, *SESSION_COMMANDS})]
    if rewrite:
        path.write_text("".join(lines))
    assert lines == path.read_text().splitlines(keepends=True)
