"""Decides which files a host needs, and refuses an installation that would lose its keys or data. It only reads."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from zkv.deploy.bundle import Bundle, cluster_address
from zkv.deploy.private_files import as_json
from zkv.deploy.settings_files import CERTIFICATE_FILE, COUNT_KEYS, effective_settings, settings_text
from zkv.deploy.units import BACKUPS, GATEWAY_USER, KEYS_GROUP, SERVER_USER, STANDBY, USERS, unit_name, units
from zkv.errors import StartError
from zkv.net.keys import ADMIN_FILE, NODE_FILE

RECORD: Final = "etc/zkv/installed.json"
_UNITS: Final = "usr/local/lib/systemd/system"  # an operator's own units in /etc have precedence
_PROCESS_BYTES: Final = 2**30
_COUNT_MAX: Final = 16  # of the processes of one kind that are chosen by the cores


class Record(msgspec.Struct):
    """What the last installation has set up.

    By role, `started` has the digest of the files at the last start, and `probes` the metrics addresses since then.
    """

    number: int
    data: str
    mount: str
    started: dict[str, str] = {}
    probes: dict[str, list[str]] = {}


class Machine(NamedTuple):
    """The host. `root` is the directory with its /etc, /proc, /usr and /var, and `release` the version of zkv."""

    python: Path
    release: str
    cores: int
    memory_bytes: int
    root: Path = Path("/")


@dataclass(frozen=True)
class Request:
    """The arguments of `zkv install`. `counts` has the given numbers of processes, by role."""

    bundle: Bundle
    data: Path | None
    counts: Mapping[str, int] = field(default_factory=dict)
    new_keys: bool = False
    new_disk: bool = False


class File(NamedTuple):
    """A file that root owns. With a `group`, it is a secret that only this group may read."""

    text: str
    group: str = ""

    @property
    def mode(self) -> int:
        """Its permissions."""
        return 0o640 if self.group else 0o644


class Plan(NamedTuple):
    """What a host needs. `directories` have their owners. `settings` and `digests` are listed by role.

    A digest changes with everything that needs a restart of the process. Backup and standby have one too.
    """

    record: Record
    directories: dict[Path, str]
    files: dict[Path, File]
    settings: dict[str, dict[str, Any]]
    digests: dict[str, str]


def make_plan(request: Request, machine: Machine) -> Plan:
    """Return the plan for this host. Raises StartError, or OSError if a present file cannot be read."""
    bundle, root = request.bundle, machine.root
    roles, etc, last = bundle.host.roles, root / "etc/zkv", _last_record(root)
    _refuse_earlier_units(root)
    data = _data_directory(request, last)
    mount = _mount_of(data, root)
    if last is not None:
        _refuse_other_host(bundle, last)
        _refuse_other_data(request, last, data, mount)
    files = {
        etc / NODE_FILE: File(bundle.node_keys, SERVER_USER),
        etc / ADMIN_FILE: File(bundle.admin_keys, KEYS_GROUP),
    }
    if not request.new_keys:
        _refuse_other_keys(files)
    files[etc / CERTIFICATE_FILE] = File(bundle.certificate, GATEWAY_USER)
    files[etc / "admin.env"] = File(
        f"ZKV_ADDRESS={cluster_address(bundle.coordinators)}\nZKV_KEYS={etc / ADMIN_FILE}\n"
        "export ZKV_ADDRESS ZKV_KEYS\n"  # for a shell; systemd skips this line
    )
    if last is None or request.new_disk:
        files[data / "gateway/first-user.json"] = File(as_json(bundle.first_user), GATEWAY_USER)
    unit_texts = units(roles, machine.python, data, mount)
    files |= {root / _UNITS / name: File(text) for name, text in unit_texts.items()}
    settings, digests = {}, {}
    for role in roles:
        path, given = etc / f"{role}.toml", request.counts.get(role)
        files[path] = File(settings_text(path, bundle, data, given or _default_count(machine, data / role)))
        settings[role] = effective_settings(path, files[path].text)
        if given is not None and given != settings[role].get(COUNT_KEYS[role], 1):
            advice = f"change `{COUNT_KEYS[role]}` in that file, and leave the option out"
            raise StartError(f"--{COUNT_KEYS[role]} {given} differs from {path}", advice=advice)
        inputs = [machine.release, settings[role], unit_texts[unit_name(role)], bundle.node_keys, bundle.admin_keys]
        digests[role] = _digest(inputs)
    own_files = [path.read_bytes().hex() for path in (etc / "backups.env", etc / "backup.key") if path.exists()]
    for service in (BACKUPS, STANDBY):
        digests[service] = _digest([machine.release, own_files, unit_texts[unit_name(service)], bundle.admin_keys])
    directories = {parent / role: USERS[role] for parent in (data, data / "tmp") for role in roles}
    for path in directories:
        _refuse_foreign_directory(path, is_first=last is None or data != Path(last.data))
    record = Record(bundle.host.number, str(data), str(mount))
    if last is not None:
        record.started, record.probes = last.started, last.probes
    return Plan(record, directories, files, settings, digests)


def _digest(inputs: object) -> str:
    return hashlib.sha256(as_json(inputs).encode()).hexdigest()


def _default_count(machine: Machine, directory: Path) -> int:
    """Return the number of nodes, or of gateway processes: at least as many as have data in the directory.

    Each kind gets a third of the cores and of the memory. The rest is for the engines' threads and the page cache.
    """
    fitting = min(machine.cores, machine.memory_bytes // _PROCESS_BYTES) // 3
    stored = [int(path.name) for path in directory.glob("+*") if path.name[1:].isdecimal()]
    return max(1, min(fitting, _COUNT_MAX), *stored)


def _last_record(root: Path) -> Record | None:
    try:
        return msgspec.json.decode((root / RECORD).read_bytes(), type=Record)
    except FileNotFoundError:
        return None
    except ValueError:
        raise StartError(f"{root / RECORD} is damaged", advice="delete it, and give the present --data") from None


def _data_directory(request: Request, last: Record | None) -> Path:
    if request.data is None:
        if last is None:
            raise StartError("the first installation on a host needs --data", advice="name a directory on its disk")
        return Path(last.data)
    data = request.data.resolve()
    if data == data.parent or data.is_file() or _has_data(data):
        advice = "name a directory in which zkv may create `coordinator`, `node`, `gateway` and `tmp`"
        raise StartError(f"{data} cannot hold the directories of the processes", advice=advice)
    return data


def _mount_of(data: Path, root: Path) -> Path:
    """Return the mount point of the directory's file system. Raises StartError if a configured one is missing."""
    mounted, configured = (_deepest_mount(root / table, data) for table in ("proc/self/mounts", "etc/fstab"))
    if not mounted.is_relative_to(configured):
        raise StartError(f"/etc/fstab has {configured}, but nothing is mounted there", advice="mount the disk")
    return mounted


def _deepest_mount(table: Path, data: Path) -> Path:
    text = table.read_text(errors="surrogateescape") if table.exists() else ""
    fields = re.findall(r"^[ \t]*[^#\s]\S*[ \t]+(/\S*)", text, re.MULTILINE)
    points = [Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), one)) for one in fields]
    return max(filter(data.is_relative_to, points), default=Path("/"))


def _has_data(directory: Path) -> bool:
    return (directory / "identity.json").exists()


def _refuse_earlier_units(root: Path) -> None:
    patterns = ("etc/systemd/system/*.wants/zkv@*.service", "var/lib/private/zkv/*/identity.json")
    if found := sorted(path for pattern in patterns for path in root.glob(pattern)):
        advice = "keep them, or see docs/operate/upgrade.md#older-data"
        raise StartError(f"this host has the units zkv@.service or their data: {found[0]}", advice=advice)


def _refuse_foreign_directory(path: Path, *, is_first: bool) -> None:
    """Refuse a link, whose disk the unit would not wait for, and other programs' files, whose owner would change."""
    advice = "move it away, or give another --data"
    if path.is_symlink():
        raise StartError(f"{path} is a symbolic link", advice=advice)
    foreign = [one for one in path.glob("*") if not one.name.startswith(("first-user", "lost+found", "zkv"))]
    if is_first and foreign and not _has_data(path):
        raise StartError(f"{foreign[0]} does not belong to zkv", advice=advice)


def _refuse_other_host(bundle: Bundle, last: Record) -> None:
    host = bundle.host
    if host.number != last.number:
        what = f"this host runs node n{last.number}, but the bundle is for n{host.number} on {host.name}"
        advice = f"give this host's own bundle; to begin anew, stop the units, and move /etc/zkv and {last.data} away"
        raise StartError(what, advice=advice)


def _refuse_other_keys(files: Mapping[Path, File]) -> None:
    for path, file in files.items():
        if path.exists() and path.read_bytes() != file.text.encode():
            advice = "give the present bundle of this cluster; after `zkv keys rotate`, add --new-keys"
            raise StartError(f"the bundle has other keys than {path}", advice=advice)


def _refuse_other_data(request: Request, last: Record, data: Path, mount: Path) -> None:
    """Refuse to leave the present data behind, for an empty directory or for a copy that may be outdated."""
    before = Path(last.data)
    advice = "mount the disk, or move the data there; if it is lost, add --new-disk"
    for role in [role for role in request.bundle.host.roles if role != "gateway"]:
        if data != before and _has_data(before / role):
            advice = "leave --data out; or stop the units, move the directory, and repeat this"
            raise StartError(f"the data of this host is in {before}, not in {data}", advice=advice)
        is_present = (data / role).is_dir() if (data, str(mount)) == (before, last.mount) else _has_data(data / role)
        if not is_present and not request.new_disk:
            raise StartError(f"{data / role} lacks the data that this host has had", advice=advice)
    if data == before and not mount.is_relative_to(last.mount) and not request.new_disk:
        raise StartError(f"the disk at {last.mount} is not mounted", advice=advice)
