"""The right of each Redis command. A change shows in redis_rights.txt, which `--rewrite` records again."""

from pathlib import Path

from zkv.gateway.redis.commands.all import COMMANDS
from zkv.gateway.redis.server.service import COMMAND_MODULES

assert COMMAND_MODULES  # the table is complete


def declared_right(name: str) -> str:
    right, tables, needs_login = COMMANDS[name].right
    if not needs_login:
        return "none"
    if tables == ():
        return "login"
    return f"{right} {'database' if tables is None else ','.join([table or '*' for table in tables])}"


def test_rights_are_the_recorded_ones(rewrite: bool) -> None:
    path = Path(__file__).with_name("redis_rights.txt")
    lines = [f"{name} {declared_right(name)}\n" for name in sorted(COMMANDS)]
    if rewrite:
        path.write_text("".join(lines))
    assert lines == path.read_text().splitlines(keepends=True)
