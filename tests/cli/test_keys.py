"""Tests of `zkv keys`, and of the option `--keys` of all commands."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.main import get_command

from zkv.cli.main import app_for, run
from zkv.cli.options import add_keys_option
from zkv.net.keys import ADMIN_FILE, CLIENT_FILE, NODE_FILE


def option_names(command: object) -> Iterator[set[str]]:
    yield {name for parameter in command.params for name in parameter.opts}
    for inner in getattr(command, "commands", {}).values():
        yield from option_names(inner)


def test_each_command_that_connects_takes_a_key_file() -> None:
    command = get_command(app_for(""))
    add_keys_option(command)
    connecting = [names for names in option_names(command) if names & {"--address", "--join", "--group"}]
    assert len(connecting) > 30
    assert [names for names in connecting if not names & {"--keys", "--keys-file"}] == []


def test_init_names_the_files_and_keeps_existing_ones(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    directory = tmp_path / "new" / "keys"
    assert run(["keys", "init", str(directory)]) == 0
    assert sorted(path.name for path in directory.iterdir()) == [ADMIN_FILE, CLIENT_FILE, NODE_FILE]
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == [
        str(directory / NODE_FILE),
        str(directory / ADMIN_FILE),
        str(directory / CLIENT_FILE),
    ]
    assert run(["keys", "init", str(directory)]) == 1
    assert f"{directory / NODE_FILE} exists" in capsys.readouterr().err


def test_unreadable_key_file_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["get", "key", "--keys", "/nowhere/admin.keys"]) == 1
    assert capsys.readouterr().err.startswith("zkv: cannot read the key file /nowhere/admin.keys: No such file")
