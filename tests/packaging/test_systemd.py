"""The systemd units."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from typer.main import get_command

from tests.docs.pages import ROOT, blocks_of
from zkv.cli.main import app_for
from zkv.cli.options import add_keys_option
from zkv.exit_codes import FINAL, Exit

UNIT = Path(__file__).parents[2] / "packaging" / "zkv@.service"
BACKUPS_UNIT = UNIT.with_name("zkv-backups.service")


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd-analyze")
@pytest.mark.parametrize("role", ["node", "coordinator", "gateway"])
def test_unit_passes_the_check_of_systemd(role: str, tmp_path: Path) -> None:
    text = UNIT.read_text().replace("/opt/zkv/bin/zkv", sys.executable)
    (tmp_path / UNIT.name).write_text(text)
    command = ["systemd-analyze", "verify", "--recursive-errors=no", str(tmp_path / f"zkv@{role}.service")]
    (tmp_path / f"zkv@{role}.service").symlink_to(UNIT.name)
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (process.stderr, process.returncode) == ("", 0)


def test_unit_restarts_after_temporary_errors_only() -> None:
    (statuses,) = re.findall(r"^RestartPreventExitStatus=(.+)$", UNIT.read_text(), re.MULTILINE)
    assert {int(status) for status in statuses.split()} == FINAL - {Exit.OK}


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd-analyze")
def test_unit_of_backups_passes_the_check_of_systemd(tmp_path: Path) -> None:
    unit = tmp_path / BACKUPS_UNIT.name
    unit.write_text(BACKUPS_UNIT.read_text().replace("/opt/zkv/bin/zkv", sys.executable))
    command = ["systemd-analyze", "verify", "--recursive-errors=no", str(unit)]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (process.stderr, process.returncode) == ("", 0)


def test_command_of_backups_takes_the_settings_of_the_manual() -> None:
    blocks = blocks_of(ROOT / "docs/operate/point-in-time.md")
    (text,) = [block.code for block in blocks if "LOCATION=" in block.code]
    settings = dict(line.split("=", 1) for line in text.splitlines())
    (line,) = re.findall(r"^ExecStart=/opt/zkv/bin/zkv (.+)$", BACKUPS_UNIT.read_text(), re.MULTILINE)
    group, name, *words = re.sub(r"\$(\w+)", lambda found: settings[found[1]], line).split()
    root = get_command(app_for(group))
    add_keys_option(root)
    command = root.commands[group].commands[name]
    parsed = command.make_context(name, words).params
    assert (parsed["path"], parsed["keep_for"]) == (settings["LOCATION"], "7d")
    assert {key for key in settings if key.startswith("ZKV_")} <= {option.envvar for option in command.params}
