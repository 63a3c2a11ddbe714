"""Runs the README's commands as printed, in a network namespace: `python -m tests.docs.readme_runner DIRECTORY`.

DIRECTORY has zkv in its `.venv`. It is a clone, or else a user's project, which has neither `bin/up` nor the Procfile.
A clone also runs the tour's commands for the Procfile.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from tests.cluster.waits import wait_until
from tests.docs.course_runner import NO_NETWORK
from tests.docs.pages import ROOT, blocks_of, prose_of
from tests.docs.runner import Shell, is_shown
from zkv.lab.chaos import isolation

README = ROOT / "README.md"
_TOUR = ROOT / "docs/start/tour.md"
ACTIVATE = ". .venv/bin/activate"
_WITHIN_S = 120


def command_of(start: str) -> str:
    """The one line of the README's `sh` blocks that begins with `start`."""
    lines = [line for block in blocks_of(README) if block.language == "sh" for line in block.code.splitlines()]
    [command] = [line for line in lines if line.startswith(start)]
    return command


@contextmanager
def until_ctrl_c(code: str) -> Iterator[Path]:
    """Run shell code that ends with an `exec`, and yield the file with its output."""
    path = Path("terminal.log")
    with path.open("w") as log, subprocess.Popen(["bash", "-c", code], stdout=log, stderr=log) as process:
        try:
            yield path
        finally:
            process.send_signal(signal.SIGINT)
            sys.stdout.write(f"$ {code}\n{path.read_text()[-3_000:]}")
    assert "Traceback" not in path.read_text()


def run_blocks(shell: Shell) -> None:
    assert f"`{ACTIVATE}`" in prose_of(README)
    shell.run(ACTIVATE, must_succeed=True)
    for block in blocks_of(README):
        for command, shown in block.steps():
            printed = shell.run(command, must_succeed=True)
            sys.stdout.write(f"$ {command}\n{printed}")
            assert is_shown(printed, shown), f"the README shows:\n{shown}"
        if block.file_name:
            Path(block.file_name).write_text(block.code)
    [console] = re.findall(r"<(http://127\.0\.0\.1:\d+/)>", prose_of(README))
    with build_opener(ProxyHandler({})).open(console) as response:
        assert b"<h2>Nodes</h2>" in response.read()


def run_procfile(shell: Shell) -> None:
    def is_healthy() -> bool:
        return subprocess.run([".venv/bin/zkv", "health"], capture_output=True, check=False).returncode == 0

    [start, kill] = re.findall(r"`(honcho .*?|kill -9 .*?)`", prose_of(_TOUR))
    with until_ctrl_c(f"{ACTIVATE}; exec {start}") as log:
        wait_until(is_healthy, "the cluster serves", within_s=_WITHIN_S)
        assert "if honcho or foreman runs the cluster" in shell.run("zkv up add", must_succeed=False)
        shell.run(kill, must_succeed=True)
        assert shell.run("zkv get city", must_succeed=True).strip() == "Madrid"
        wait_until(lambda: "restarting in" in log.read_text() and is_healthy(), "node1 is back", within_s=_WITHIN_S)


def main(directory: Path) -> int:
    if isolation.enter():
        return NO_NETWORK
    os.chdir(directory)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # children would inherit an ignored signal
    shell, is_clone = Shell(directory), Path("Procfile").exists()
    up = f"exec {command_of('bin/up')}" if is_clone else f"{ACTIVATE}; exec {command_of('zkv up')}"
    with until_ctrl_c(up) as log:
        wait_until(lambda: "Press Ctrl-C" in log.read_text(), "the cluster serves", within_s=_WITHIN_S)
        run_blocks(shell)
    if is_clone:
        run_procfile(shell)
    with until_ctrl_c(up) as log:
        wait_until(lambda: "Press Ctrl-C" in log.read_text(), "the cluster serves again", within_s=_WITHIN_S)
        assert shell.run("zkv get city", must_succeed=True).strip() == "Madrid"
    return 0


if __name__ == "__main__":
    raise SystemExit(main(Path(sys.argv[1])))
