"""No command silently drops an option that is repeated, or that stands before its subcommand."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command

from zkv.cli.given_options import checked_arguments
from zkv.cli.main import app_for, run
from zkv.cli.options import add_keys_option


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
    assert checked_arguments(root, words, told.append)[-1] == words[-1]
    return "overridden" if told else "accepted"


def test_each_option_of_each_command_warns_when_it_is_overridden(root: Any) -> None:
    options = list(options_of(root, []))
    assert len(options) > 400
    for path, option in options:
        assert (option.nargs, option.count) == (1, False), "`_take_options` reads one value for each option"
        name = option.opts[0]
        first, other = ([name], option.secondary_opts) if option.is_flag else ([name, "1"], [option.opts[-1], "2"])
        assert outcome(root, [*path, *first, *first]) == "accepted"
        expected = "accepted" if option.multiple or not other else "overridden"
        assert outcome(root, [*path, *first, *other]) == expected, (path, name)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get -ta key --table=b", "overridden"),
        ("get -ta key --table=a -t a", "accepted"),
        ("-- get key -t a -t b", "overridden"),
        ("put -t a -- -t b", "accepted"),
        ("scan --prefix -tb -t a", "accepted"),
        ("scan --prefix -- -t a -t b", "overridden"),
        ("get key -t a -t", "accepted"),  # typer reports the missing value
        ("queues -t a dead mail -t b", "overridden"),
    ],
)
def test_options_are_recognized_in_each_spelling(root: Any, line: str, expected: str) -> None:
    assert outcome(root, line.split()) == expected


def test_options_of_a_group_go_to_its_subcommand(root: Any) -> None:
    words = ["nodes", "--address", "drain", "--timeout=1", "drain", "n1"]
    assert checked_arguments(root, words, print) == ["nodes", "drain", "--address", "drain", "--timeout=1", "n1"]


def test_option_of_a_group_that_its_subcommand_lacks_gives_a_warning(root: Any) -> None:
    told: list[str] = []
    words = checked_arguments(root, ["nodes", "--json", "drain", "n1"], told.append)
    assert (words, told) == (["nodes", "drain", "n1"], ["zkv: --json has no effect on `zkv nodes drain`"])


def test_last_value_counts_and_the_warning_has_no_value(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "a.csv").write_text("a,b\n1,2\n")
    assert run(["import", str(tmp_path / "a.csv"), "--dry-run", "--key", "hunter2", "--key", "b"]) == 0
    rows, message = capfd.readouterr()
    assert rows.startswith("2\t")
    assert "--key is given more than once" in message
    assert "hunter2" not in message


def test_argument_keeps_bytes_that_are_not_utf8(root: Any) -> None:
    key = os.fsdecode(b"k\xff")
    assert root.commands["get"].make_context("get", [key]).params["key"] == key
