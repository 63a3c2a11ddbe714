"""Runs commands as a container engine does, without one: each has its own address, mounts, user and environment.

The "image" is this Python and this source tree. The network is a bridge in a private namespace, and reaches no host.
"""

import compileall
import itertools
import os
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import pytest

from zkv.lab.chaos.isolation import run

ROOT = Path(__file__).parents[2]
BRIDGE_ADDRESS = "10.88.0.1"
USER = 999  # of packaging/Containerfile
_ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
_HOSTS_BYTES = 8_192


def _can_isolate() -> bool:
    has_tools = all(map(shutil.which, ("unshare", "nsenter", "ip", "chroot"))) and os.geteuid() == 0
    return has_tools and subprocess.run([*_ISOLATED, "true"], capture_output=True, check=False).returncode == 0


def run_isolated(scenario: Callable[[Path], None], directory: Path) -> None:
    """Call the function in a process with private namespaces. All processes that it starts end with it."""
    if not _can_isolate():
        pytest.skip("needs root, `unshare`, `nsenter`, `ip` and `chroot`")
    compileall.compile_dir(ROOT / "zkv", quiet=2)  # as pip does; the containers cannot write there
    call = f"import pathlib, sys, {scenario.__module__} as m; m.{scenario.__name__}(pathlib.Path(sys.argv[1]))"
    status = subprocess.run([*_ISOLATED, sys.executable, "-c", call, directory], cwd=ROOT, check=False).returncode
    assert status == 0, f"the logs of the containers are in {directory}"


class Machine:
    """The bridge, the host names and the root directory of all containers. Only for `run_isolated`."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.root = directory, directory / "root"
        self._numbers = itertools.count(2)
        self._names: dict[str, str] = {"localhost": "127.0.0.1"}
        self._lock = threading.Lock()
        lines = ["link set lo up", "link add pods type bridge", f"address add {BRIDGE_ADDRESS}/24 dev pods"]
        lines += ["link set pods address 02:7a:6b:00:00:01 up"]
        run("ip", "-batch", "-", stdin="\n".join(lines))
        self._build_root()

    def _build_root(self) -> None:
        self.root.mkdir()
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", str(self.root))
        system = ("/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys", "/etc/ssl/certs")
        for path in sorted({*system, sys.base_prefix, sys.prefix, str(ROOT), *filter(None, sys.path)}):
            inside = self.root / path.lstrip("/")
            if Path(path).is_dir() and not inside.exists():
                inside.mkdir(parents=True)
                run("mount", "--rbind", "-o", "ro", path, str(inside))
        for name in ("etc", "image"):
            (self.root / name).mkdir(exist_ok=True)
        for name, command in {"zkv": f"{sys.executable} -m zkv", "python": sys.executable}.items():
            (self.root / "image" / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (self.root / "image" / name).chmod(0o755)
        for name, text in {"hosts": "", "nsswitch.conf": "hosts: files\n"}.items():
            (self.root / "etc" / name).write_text(text)
            run("mount", "--bind", str(self.root / "etc" / name), f"/etc/{name}")
        self.set_name("localhost", "127.0.0.1")

    def set_name(self, name: str, address: str) -> None:
        """The file keeps its size, so a lookup never finds it empty."""
        with self._lock, (self.root / "etc/hosts").open("r+") as file:
            self._names[name] = address
            file.write("".join(f"{address:15} {name}\n" for name, address in self._names.items()).ljust(_HOSTS_BYTES))

    def volume(self, name: str) -> Path:
        """A directory that belongs to root, and that the group of the user can write."""
        path = self.directory / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, USER)
        path.chmod(0o2775)
        return path

    def sandbox(self, name: str) -> "Sandbox":
        with self._lock:
            return Sandbox(self, name, next(self._numbers))


class Sandbox:
    """A network namespace with an address that no other one has had."""

    def __init__(self, machine: Machine, name: str, number: int) -> None:
        self.name, self.address = name, f"10.88.0.{number}"
        self.log = machine.directory / f"{name}.log"
        self._root, self._device = machine.root, f"pod{number}"
        holder = ["unshare", "--net", "sh", "-c", "echo; read -r nothing"]
        self._holder = subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._holder.stdout.readline()
        self._enter = ["nsenter", f"--net=/proc/{self._holder.pid}/ns/net"]
        outer = [f"link add {self._device} type veth peer name eth0 netns {self._holder.pid}"]
        run("ip", "-batch", "-", stdin="\n".join([*outer, f"link set {self._device} master pods up"]))
        inner = ["link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up"]
        run(*self._enter, "ip", "-batch", "-", stdin="\n".join(inner))

    def start(
        self, command: Sequence[str], environment: Mapping[str, str], mounts: Mapping[str, Path]
    ) -> subprocess.Popen[bytes]:
        """Start a container. Its output is appended to `log`."""
        steps = [["hostname", self.name]]
        for target, source in mounts.items():
            inside = self._root / target.lstrip("/")
            inside.mkdir(parents=True, exist_ok=True)
            steps.append(["mount", "--bind", str(source), str(inside)])
        variables = [f"{name}={value}" for name, value in {"PATH": "/image:/usr/bin:/bin", **environment}.items()]
        steps.append(
            ["exec", "chroot", f"--userspec={USER}:{USER}", str(self._root), "env", "-i", *variables, *command]
        )
        script = "\n".join(map(shlex.join, steps))
        with self.log.open("ab") as log:
            within = [*self._enter, "unshare", "--mount", "--uts", "sh", "-ec", script]
            return subprocess.Popen(within, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def close(self) -> None:
        """From now on, nothing answers at the address."""
        run("ip", "link", "delete", self._device)
        self._holder.communicate()
