"""No command silently drops an option that is repeated, or that stands before its subcommand."""

import os
from collections.abc import Iterator
from typing import Any

import pytest
import typer
from typer.main import get_command

from zkv.cli.given_options import checked_arguments
from zkv.cli.main import app_for, run
from zkv.cli.options import add_keys_option

WRAPPED = (["up"], ["node"], ["coordinator"], ["gateway"], ["backups", "follow"], ["chaos"])


@pytest.fixture(scope="module")
def root() -> Any:
    command = get_command(app_for(""))
    add_keys_option(command)
    return command


def options_of(command: Any, path: list[str]) -> Iterator[tuple[list[str], Any]]:
    yield from ((path, one) for one in command.params if one.opts[0].startswith("-"))
    for name, inner in getattr(command, "commands", {}).items():
        yield from options_of(inner, [*path, name])


def outcome(root: Any, words: list[str]) -> str:
    told: list[str] = []
    try:
        assert checked_arguments(root, words, told.append) == words
    except typer.BadParameter:
        return "refused"
    return "overridden" if told else "accepted"


def test_each_option_of_each_command_is_honoured_or_refused_when_repeated(root: Any) -> None:
    options = list(options_of(root, []))
    assert len(options) > 400
    for path, option in options:
        assert (option.nargs, option.count) == (1, False), "`_take_options` reads one value for each option"
        name = option.opts[0]
        first, other = ([name], option.secondary_opts) if option.is_flag else ([name, "1"], [option.opts[-1], "2"])
        assert outcome(root, [*path, *first, *first]) == "accepted"
        expected = "overridden" if path in WRAPPED or name in ("--address", "--timeout", "--keep") else "refused"
        if option.multiple or not other:
            expected = "accepted"
        assert outcome(root, [*path, *first, *other]) == expected, (path, name)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get -ta key --table=b", "refused"),
        ("get -ta key --table=a -t a", "accepted"),
        ("-- get key -t a -t b", "refused"),
        ("put -t a -- -t b", "accepted"),
        ("scan --prefix -tb -t a", "accepted"),
        ("scan --prefix -- -t a -t b", "refused"),
        ("get key -t a -t", "accepted"),  # typer reports the missing value
        ("queues -t a dead mail -t b", "refused"),
    ],
)
def test_options_are_recognized_in_each_spelling(root: Any, line: str, expected: str) -> None:
    assert outcome(root, line.split()) == expected


def test_options_of_a_group_go_to_its_subcommand(root: Any) -> None:
    words = ["nodes", "--address", "drain", "--json", "drain", "n1"]
    assert checked_arguments(root, words, print) == ["nodes", "drain", "--address", "drain", "--json", "n1"]


def test_refusal_names_the_option_and_no_value(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["import", "absent.csv", "--dry-run", "--key", "hunter2", "--key", "b"]) == 2
    message = capsys.readouterr().err
    assert "--key is given with different values" in message
    assert "hunter2" not in message


def test_argument_keeps_bytes_that_are_not_utf8(root: Any) -> None:
    key = os.fsdecode(b"k\xff")
    assert root.commands["get"].make_context("get", [key]).params["key"] == key
