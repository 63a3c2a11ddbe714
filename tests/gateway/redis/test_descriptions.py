"""COMMAND and HELP show what the commands declare."""

from zkv.gateway.redis.commands.registry import COMMANDS


def test_command_info_has_the_flags_and_the_places_of_the_keys(redis):
    shown = redis("COMMAND", "INFO", "blpop", "mset", "zunion", "object|freq", "auth")
    assert [one[:6] for one in shown] == [
        [b"blpop", -3, [b"write", b"blocking"], 1, -2, 1],
        [b"mset", -3, [b"write"], 1, -1, 2],
        [b"zunion", -3, [b"readonly", b"movablekeys"], 0, 0, 0],
        [b"object|freq", 3, [b"readonly"], 2, 2, 1],
        [b"auth", -2, [b"noscript", b"no_auth"], 0, 0, 0],
    ]


def test_each_command_is_listed(redis):
    described = redis("COMMAND")
    assert len(described) == redis("COMMAND", "COUNT") == len(redis("COMMAND", "DOCS")) // 2
    names = {one[0] for command in described for one in (command, *command[9])}
    assert names == {*redis("COMMAND", "LIST")} >= {name.encode() for name in COMMANDS}


def test_help_has_each_subcommand(redis):
    assert redis("MEMORY", "HELP") == [
        b"MEMORY has these subcommands:",
        b"USAGE",
        b"    Estimate the bytes of a key.",
        b"HELP",
        b"    List the subcommands.",
    ]
