"""What a container needs: a source that builds from few files, and a process 1 that ends at SIGTERM."""

import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from zkv.testing.ports import ClaimedPorts

ROOT = Path(__file__).parents[2]
NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]


@pytest.mark.release
def test_image_has_all_files_that_the_installation_needs(tmp_path: Path) -> None:
    copies = re.findall(r"^COPY (.+) /source/\S*$", (ROOT / "packaging/Containerfile").read_text(), re.MULTILINE)
    for name in " ".join(copies).split():
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, tmp_path)
    options = ["--quiet", "--no-deps", "--no-build-isolation", "--disable-pip-version-check"]
    target = tmp_path / "target"
    subprocess.run([sys.executable, "-m", "pip", "install", *options, "--target", target, tmp_path], check=True)
    command = [sys.executable, "-m", "zkv", "--version"]
    process = subprocess.run(command, cwd=target, capture_output=True, text=True, check=True)
    assert process.stdout.startswith("zkv ")
    assert (target / "zkv" / "py.typed").exists()


def can_create_namespaces() -> bool:
    has_command = shutil.which("unshare") is not None
    return has_command and subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode == 0


def child(pid: int) -> int:
    """The first child process, or 0."""
    return int((Path(f"/proc/{pid}/task/{pid}/children").read_text().split() or ["0"])[0])


def handles_sigterm(pid: int) -> bool:
    status = Path(f"/proc/{pid}/status").read_text()
    return bool(int(re.findall(r"SigCgt:\s*(\w+)", status)[0], 16) >> (signal.SIGTERM - 1) & 1)


@pytest.mark.cluster
@pytest.mark.skipif(not can_create_namespaces(), reason="needs root and `unshare`")
def test_process_1_ends_at_sigterm_during_its_start(tmp_path: Path) -> None:
    """The system ignores a signal to process 1 that has no handler."""
    with ClaimedPorts(2) as claimed:
        listen, join = (f"127.0.0.1:{port}" for port in claimed.ports)
        node = [sys.executable, "-m", "zkv", "node", "--id", "n1", "--data", str(tmp_path / "n1")]
        command = [*NAMESPACE, *node, "--listen", listen, "--join", join]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as outer:
            wait_until(lambda: child(outer.pid) and handles_sigterm(child(outer.pid)), "the process has a handler")
            subprocess.run(["kill", "-TERM", str(child(outer.pid))], check=True)
            _, log = outer.communicate(timeout=30)
    assert (outer.returncode, "serves at" in log) == (143, False)
