"""`--check` refuses the addresses and audit logs at which a process would fail only after its restart."""

import errno
import os
import socket
from pathlib import Path

import pytest

from zkv.cli.main import run

pytestmark = pytest.mark.parametrize(
    "command",
    [
        "node --id n1 --data data --join 127.0.0.1:17400 --listen",
        "coordinator --id c1 --data data --publish 127.0.0.1:17401 --listen",
        "gateway --redis",
    ],
)


@pytest.fixture
def check(command, tmp_path, monkeypatch):
    """The command line that checks a process, while another listens at its address, which is the last word."""
    monkeypatch.chdir(tmp_path)
    role, *options = command.split()
    with socket.create_server(("127.0.0.1", 0)) as running:
        yield [role, "--check", *options, f"127.0.0.1:{running.getsockname()[1]}"]


def test_address_may_be_in_use_but_not_given_twice(check, capsys):
    assert run(check) == 0
    assert run([*check, "--metrics", check[-1]]) != 0
    assert f"2 settings have the address {check[-1]}" in capsys.readouterr().err


@pytest.mark.parametrize("code", [errno.EACCES, errno.EADDRNOTAVAIL])
def test_privileged_port_and_foreign_address_are_refused(check, code, monkeypatch, capsys):
    def refuse(*arguments):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(socket.socket, "bind", refuse)
    assert run(check) != 0
    assert check[-1] in capsys.readouterr().err


def test_audit_log_needs_a_directory(check, capsys):
    Path("file").touch()
    assert run([*check, "--audit-log", "file"]) == 0
    assert run([*check, "--audit-log", "file/audit.log"]) != 0
    assert "cannot write the audit log" in capsys.readouterr().err
