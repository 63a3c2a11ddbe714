"""Empty hosts that each run a real systemd, in namespaces of their own.

    with empty_hosts(directory) as site:
        site.run("zkv init zkv1 zkv2 zkv3")  # on the operator's machine, where `ssh root@zkv1 COMMAND` works
        site["zkv1"].run("systemctl status")

`python -m tests.deploy.systemd_hosts SCRIPT` runs a shell script on the operator's machine of three such hosts.

A host has its own root directory, a disk at /srv/zkv, and an overlay of this machine's /usr with only the units of the
journal. It cannot write to /sys or /proc/sys, and its network reaches only the site. With `wheels`, the real pip
installs from that directory. Otherwise `venv` and `pip install` are faster stand-ins, which link this source
tree and all packages of the tests. The operator's machine has the site's network and host names, but this machine's
files.
"""

import compileall
import os
import re
import shutil
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import trustme

from tests.cluster.waits import wait_until

ROOT = Path(__file__).parents[2]
SYSTEMD = Path("/usr/lib/systemd/systemd")
OPERATOR = "10.89.0.100"  # the address of the operator's machine
PIP_INSTALL = "python3.14 -m venv /opt/zkv && /opt/zkv/bin/pip install zkv"
_TOOLS = ("unshare", "nsenter", "setpriv", "taskset", "ip", "curl", "pivot_root", "systemd-sysusers", str(SYSTEMD))
_HOSTS = "127.0.0.1 localhost\n" + "".join(f"10.89.0.{number} zkv{number}\n" for number in range(1, 10))
_NAMESPACES = "--pid --mount --net --uts --ipc --cgroup"
# Commands see two cores, so that `zkv install` starts the same processes on any machine.
_CORES = ",".join(map(str, sorted(os.sched_getaffinity(0))[:2])) if sys.platform == "linux" else ""
_SSH = f"""#!/bin/sh -e
pid=$(cat "$(dirname "$0")/../${{1#root@}}.pid"); shift
exec taskset --cpu-list {_CORES} nsenter --target "$pid" {_NAMESPACES} --root --wd \\
    env -i LANG=C.UTF-8 PATH=/image/bin:/usr/sbin:/usr/bin bash -ec "$*"
"""
_FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n",
    "etc/group": "root:x:0:\nnogroup:x:65534:\n",
    "etc/hosts": _HOSTS,
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
    "etc/fstab": "/disk /srv/zkv none bind,nofail\n",
    "etc/systemd/journald.conf": "[Journal]\nReadKMsg=no\nAudit=\n",
    "etc/systemd/system/sysinit.target": "[Unit]\nDefaultDependencies=no\n"
    "Wants=systemd-journald.service local-fs.target\nAfter=systemd-journald.service local-fs.target srv-zkv.mount\n",
    "image/bin/python3.14": f"""#!/bin/sh -e
[ "$1 $2" = "-m venv" ] || exec {os.path.realpath(sys.executable)} "$@"
{os.path.realpath(sys.executable)} -m venv --without-pip "$3"
cp /image/pip "$3/bin"
""",
    "image/pip": """#!/bin/sh -e
bin=$(dirname "$0")
cd "$bin"/../lib/*/site-packages
printf '/image/source\\n/image/packages\\n' > zkv.pth
printf '#!/bin/sh\\nexec "%s/python" -m zkv "$@"\\n' "$bin" > "$bin/zkv"
chmod +x "$bin/zkv"
""",
}
_REAL_PIP = {
    "image/bin/python3.14": f'#!/bin/sh\nexec {os.path.realpath(sys.executable)} "$@"\n',
    "image/bin/python3": '#!/bin/sh\nexec python3.14 "$@"\n',  # the manual of the last release calls this
    "etc/ssl/certs/ca-certificates.crt": trustme.CA().cert_pem.bytes().decode(),  # the client of S3 needs at least one
    "etc/pip.conf": "[global]\nno-index = true\nfind-links = /image/wheels\n",
}
_UNITS = ("*.target", "systemd-journald.s*", "systemd-journald-dev-log.socket")
_BOOT = """
mount --bind root root
cd root
mount -t overlay overlay -o lowerdir=/usr,upperdir=../upper,workdir=../work usr
share() { mkdir -p "./$2"; mount --bind -o ro "$1" "./$2"; }
share ../units usr/lib/systemd/system
share ../generators usr/lib/systemd/system-generators
if [ -n "$WHEELS" ]; then
    share "$WHEELS" image/wheels
else
    share "$SOURCE" image/source/zkv
    share "$PACKAGES" image/packages
fi
[ -e "./$PYTHON/bin" ] || share "$PYTHON" "$PYTHON"
mount -t proc proc proc
share proc/sys proc/sys
mount --bind ../boot_id proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for name in dev run tmp; do mount -t tmpfs -o mode=755 tmpfs $name; done
chmod 1777 tmp
for name in null zero full random urandom; do cp -a /dev/$name dev; done
pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
echo; read -r network_is_ready
exec env -i container=test setpriv --bounding-set "$DROPPED" "$SYSTEMD" --unit=multi-user.target < /dev/null >&2
"""
_DROPPED = "-sys_time,-sys_module,-sys_rawio,-sys_boot,-syslog,-audit_control,-audit_read,-audit_write"


def _run(command: list[str], stdin: str = "", status: int | None = 0) -> str:
    done = subprocess.run(
        command, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert status in (None, done.returncode), f"{command[-1]} has ended with {done.returncode}:\n{done.stdout}"
    return done.stdout.strip()


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755 if text.startswith("#!") else 0o644)


class Host:
    """One host. `root` is its root disk, and `root / "disk"` its data disk."""

    def __init__(self, site: "Site", name: str) -> None:
        self.name, self._site = name, site
        self._directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=site.directory))
        self.root, self._pid_file = self._directory / "root", site.directory / f"{name}.pid"
        self._group = site.control_group / name
        self._process: subprocess.Popen[bytes] | None = None
        files = _FILES | _REAL_PIP if site.wheels else _FILES
        for path, text in {**files, "etc/hostname": name, "etc/machine-id": f"{uuid.uuid4().hex}\n"}.items():
            _write(self.root / path, text)
        for path in ("usr", "proc", "sys", "dev", "run", "tmp", "mnt", "disk", "srv/zkv", "var/tmp", "var/log", "root"):
            (self.root / path).mkdir(parents=True)
        for path in ("bin", "sbin", "lib", "lib64"):
            (self.root / path).symlink_to(f"usr/{path}")
        for path in ("upper", "work", "units", "generators"):
            (self._directory / path).mkdir()
        for unit in [unit for pattern in _UNITS for unit in SYSTEMD.with_name("system").glob(pattern)]:
            shutil.copy(unit, self._directory / "units", follow_symlinks=False)
        shutil.copy(SYSTEMD.parent / "system-generators/systemd-fstab-generator", self._directory / "generators")
        shutil.copy("/etc/ld.so.cache", self.root / "etc")

    def run(self, script: str, stdin: str = "", status: int | None = 0) -> str:
        """Run shell commands as root, and return their output. `status` is the expected exit status; None: any."""
        return _run([str(self._site.directory / "bin/ssh"), self.name, script], stdin, status)

    def boot(self) -> None:
        """Start systemd, and wait until it has started the enabled units."""
        boot = uuid.uuid4()
        _write(self._directory / "boot_id", f"{boot}\n")
        self._group.mkdir()
        python = os.path.realpath(sys.base_prefix)
        variables = {"SOURCE": ROOT / "zkv", "PACKAGES": Path(pytest.__file__).parents[1], "PYTHON": python}
        variables |= {"PATH": "/usr/sbin:/usr/bin", "SYSTEMD": SYSTEMD, "DROPPED": _DROPPED, "BOOT": _BOOT}
        variables["WHEELS"] = self._site.wheels or ""
        isolated = f'exec setpriv --pdeathsig KILL unshare {_NAMESPACES} --fork --kill-child sh -ec "$BOOT"'
        self._process = process = subprocess.Popen(
            ["sh", "-ec", f'echo $$ > "$0/cgroup.procs"; {isolated}', self._group],
            cwd=self._directory,
            env=variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        assert process.stdout.readline(), "the mounts of the host have failed"
        (pid,) = set((self._group / "cgroup.procs").read_text().split()) - {str(process.pid)}
        self._pid_file.write_text(pid)
        link, number = f"v{boot.hex[:8]}", self.name.removeprefix("zkv")
        self._site.run(f"ip link add {link} type veth peer name eth0 netns {pid}; ip link set {link} master site up")
        self.run(f"ip address add 10.89.0.{number}/24 dev eth0; ip link set eth0 address 02:00:00:00:00:0{number} up")
        os.write(process.stdin.fileno(), b"\n")
        wait_until(lambda: self.run("systemctl is-active multi-user.target", status=None) == "active", "systemd runs")

    def power_off(self) -> None:
        """Kill all processes of the host. Its files stay."""
        if self._process is not None:
            self._process.kill()
            self._pid_file.unlink(missing_ok=True)
            self._process.communicate()
            self._process = None
            _remove_control_group(self._group)


class Site(dict[str, Host]):
    """The hosts by their names, and the operator's machine, whose commands run in `home`."""

    def __init__(self, directory: Path, control_group: Path, holder: int, wheels: Path | None) -> None:
        self.wheels = wheels
        self.directory, self.control_group, self.home = directory, control_group, directory / "operator"
        self.shell = ["nsenter", f"--target={holder}", "--net", "--mount", "env", f"--chdir={self.home}", "ZKV=zkv"]
        self.shell += [f"PATH={directory / 'bin'}:{os.environ['PATH']}", "bash"]
        self.home.mkdir()
        _write(directory / "hosts", _HOSTS)
        _write(directory / "bin/ssh", _SSH)
        for name, command in {"zkv": f"{sys.executable} -m zkv", "python": sys.executable}.items():
            _write(directory / "bin" / name, f'#!/bin/sh\nexec {command} "$@"\n')
        self.run("mount -n --bind ../hosts /etc/hosts; ip link set lo up; ip link add site type bridge")
        self.run(f"ip address add {OPERATOR}/24 dev site; ip link set site address 02:00:00:00:01:00 up")

    def run(self, script: str, stdin: str = "", status: int | None = 0) -> str:
        """Run shell commands on the operator's machine, as `Host.run` does on a host."""
        return _run([*self.shell, "-ec", script], stdin, status)

    def add(self, name: str) -> Host:
        """Boot an empty host, zkv1 to zkv9. It replaces a host of that name."""
        if name in self:
            self[name].power_off()
        self[name] = Host(self, name)
        self[name].boot()
        return self[name]

    def close(self) -> None:
        """Save the journals of all hosts, and power them off."""
        for host in self.values():
            journal = host.run("journalctl --output=short-precise", status=None)
            with (self.directory / f"{host.name}.log").open("a") as file:
                file.write(f"{journal}\n")
            host.power_off()


def _own_control_group(directory: Path) -> Path:
    """Return the control group of this process. Skips the test if the hosts cannot run here."""
    if os.geteuid() != 0 or not all(map(shutil.which, _TOOLS)) or not Path("/bin").is_symlink():
        pytest.skip(f"hosts with systemd need root, a merged /usr, and {', '.join(_TOOLS)}")
    mount = re.search(r"^\S+ (\S+) cgroup2 rw", Path("/proc/mounts").read_text(), re.MULTILINE)
    own = re.search(r"^0::/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    if mount is None or own is None or not os.access(Path(mount[1], own[1]), os.W_OK):
        pytest.skip("hosts with systemd need a writable control group of version 2")
    trial = 'mkdir "$0"; cd "$0"; mkdir u w m; mount -t overlay overlay -o lowerdir=/usr,upperdir=u,workdir=w m'
    command = ["unshare", *_NAMESPACES.split(), "--fork", "sh", "-ec", trial, str(directory / "trial")]
    if error := _run(command, status=None):
        pytest.skip(f"hosts with systemd need namespaces and overlays: {error}")
    return Path(mount[1], own[1])


def _remove_control_group(group: Path) -> None:
    wait_until(lambda: "populated 0" in (group / "cgroup.events").read_text(), "all processes of the hosts have ended")
    for path, _, _ in os.walk(group, topdown=False):
        os.rmdir(path)


@contextmanager
def empty_hosts(directory: Path, count: int = 3, wheels: Path | None = None) -> Iterator[Site]:
    """Boot the hosts zkv1, zkv2 and so on. Afterwards, their journals are in `directory`, as zkv1.log and so on."""
    group = _own_control_group(directory) / f"zkv-test-{uuid.uuid4().hex}"
    if wheels is None:
        compileall.compile_dir(ROOT / "zkv", quiet=2)  # as pip does; the hosts cannot write there
    else:
        wheels.mkdir(exist_ok=True)
    with ExitStack() as stack:
        group.mkdir()
        stack.callback(_remove_control_group, group)
        holding = ["unshare", "--net", "--mount", "sh", "-c", "echo; read -r nothing"]
        holder = stack.enter_context(subprocess.Popen(holding, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout.readline()
        site = Site(directory, group, holder.pid, wheels)
        stack.callback(site.close)
        for number in range(1, count + 1):
            site.add(f"zkv{number}")
        yield site


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-hosts-") as temporary, empty_hosts(Path(temporary)) as three:
        sys.exit(subprocess.run([*three.shell, Path(sys.argv[1]).absolute()], check=False).returncode)
