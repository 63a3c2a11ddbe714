"""Carries out a plan on this host: makes the users, writes the files, and starts the units whose files have changed."""

import errno
import http.client
import os
import pwd
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

from zkv.client.client import connect
from zkv.deploy.backup_service import update_backup_services
from zkv.deploy.bundle import GATEWAY_PORTS
from zkv.deploy.plan import RECORD, Machine, Plan
from zkv.deploy.private_files import as_json, write_file
from zkv.deploy.restart_turns import restart_turn
from zkv.deploy.safe_stop import reason_to_wait
from zkv.deploy.units import GATEWAY_USER, KEYS_GROUP, SERVER_USER, unit_name
from zkv.errors import StartError, ZkvError
from zkv.gateway.listeners import parse_listeners
from zkv.monitoring.cluster_state import state_of
from zkv.monitoring.lagging_copies import read_until_caught_up
from zkv.monitoring.problems import find_problems
from zkv.server.probes import STARTING

_NOBODY: Final = 65_534  # like the users of the units, it has only the permissions of others
_WAIT_S: Final = 600
_POLL_S: Final = 0.2
_HEALTH_POLL_S: Final = 1.0
_READY: Final = "ok"
_USERS: Final = f'u {SERVER_USER} - "zkv nodes and coordinator"\nu {GATEWAY_USER} - "zkv gateway"\ng {KEYS_GROUP} -\n'
_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "*": "127.0.0.1", "[::]": "[::1]"}


def this_machine(release: str) -> Machine:
    """Describe the host of this process."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else 1
    return Machine(Path(sys.executable), release, cores, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))


def require_systemd() -> None:
    """Raise StartError unless this process can install units."""
    if not Path("/run/systemd/system").is_dir():
        raise StartError("systemd does not run on this host", advice="see docs/operate/processes.md")
    if os.geteuid() != 0:
        raise StartError("only root can install units", advice="use sudo")


def has_address(name: str) -> bool:
    """Whether a name or address belongs to a network interface of this host. Behind NAT, the right one does not."""
    return _bind_error(name, 0) is None


def _bind_error(host: str, port: int) -> OSError | None:
    try:
        with socket.socket(socket.AF_INET6 if host.startswith("[") else socket.AF_INET) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind((host.strip("[]"), port))
    except OSError as error:
        return error
    return None


def install(plan: Plan, *, wait_s: float, force: bool) -> Iterator[str]:
    """Set the host up, and yield a line for each change. Raises StartError or OSError, and can then be repeated.

    Without `force`, each running unit checks its settings first, and is stopped only if the cluster can spare it within
    `wait_s`.
    """
    _require_access(Path(plan.record.data))
    os.umask(0o022)  # the users of the units must pass through new parent directories
    _run("systemd-sysusers", "-", stdin=_USERS)
    for path, user in plan.directories.items():
        if _provide_directory(path, user):
            yield f"prepared {path} for the user {user}"
    for path, file in plan.files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        if write_file(path, file.text, file.mode, file.group):
            yield f"wrote {path}"
    _save_record(plan)
    _run("systemctl", "daemon-reload")
    _run("systemctl", "enable", *map(unit_name, [*plan.settings, "first-user"]))
    _run("systemctl", "restart", unit_name("first-user"))
    changed = [role for role in plan.settings if plan.record.started.get(role) != plan.digests[role]]
    for unit in map(unit_name, changed):
        if _is_running(unit) and not force:
            _check_in_unit(unit)
    for role, settings in plan.settings.items():
        unit = unit_name(role)
        is_running = _is_running(unit)
        if role == "gateway" and not is_running:
            _require_free_ports(settings)
        if not is_running or role in changed:
            if is_running and not force:
                yield from _restart_when_spare(plan, role, wait_s)
            else:
                _restart(plan, role)
            plan.record.started[role], plan.record.probes[role] = plan.digests[role], _probe_addresses(settings)
            _save_record(plan)
            yield f"{'restarted' if is_running else 'started'} {unit}"
    yield from update_backup_services(plan, _run)
    _save_record(plan)


def _save_record(plan: Plan) -> None:
    write_file(Path("/", RECORD), as_json(plan.record), 0o644)


def _require_access(data: Path) -> None:
    """Raise StartError if the users of the units could not run zkv, or reach their files."""
    if not _works_unprivileged(sys.executable, "-c", "import zkv.cli.main, zmq"):
        what = (
            f"the users of the units cannot run zkv with {sys.executable}, which is {os.path.realpath(sys.executable)}"
        )
        advice = "install zkv where all users can read it, such as /opt/zkv, with a Python outside of /root and /home"
        raise StartError(what, advice=advice)
    for directory in (data / "tmp", Path("/etc/zkv")):
        present = next(path for path in (directory, *directory.parents) if path.exists())
        if not _works_unprivileged("test", "-x", str(present)):
            advice = "run `chmod o+x` on it and on the directories above it"
            raise StartError(f"the users of the units cannot enter {present}", advice=advice)


def _works_unprivileged(*command: str) -> bool:
    try:
        subprocess.run(
            command, user=_NOBODY, group=_NOBODY, extra_groups=[], env={}, cwd="/", capture_output=True, check=True
        )
    except PermissionError, subprocess.CalledProcessError:
        return False
    return True


def _provide_directory(path: Path, user: str) -> bool:
    """Create a private directory, or give the user one that was moved here. Return whether either was necessary."""
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    if path.stat().st_uid == pwd.getpwnam(user).pw_uid:
        return False
    _run("chown", "-R", f"{user}:", str(path))
    return True


def _require_free_ports(gateway: Mapping[str, Any]) -> None:
    """Raise StartError if another program has a port. The gateway would notice that only once the cluster serves."""
    for protocol in GATEWAY_PORTS:
        texts = _between_commas(gateway.get(protocol, []))
        for listener in parse_listeners(texts.replace(",", " ").split()):
            error = _bind_error(listener.host, listener.port)
            if error is not None and error.errno == errno.EADDRINUSE:
                advice = f"stop it, or change `{protocol}` in /etc/zkv/gateway.toml; then repeat this command"
                raise StartError(f"another program listens at {listener}", advice=advice)


def _between_commas(value: object) -> str:
    return ",".join(map(str, value)) if isinstance(value, list) else str(value)


def _check_in_unit(unit: str) -> None:
    """Reload the unit, which runs `--check` with its own user, variables and view of the files. Raises StartError."""
    try:
        _run("systemctl", "reload", unit)
    except StartError:
        advice = "nothing was stopped; correct the cause, and repeat this command"
        raise StartError(f"{unit} refuses its settings: {_last_line(unit, 'err')}", advice=advice) from None


def _restart_when_spare(plan: Plan, role: str, wait_s: float) -> Iterator[str]:
    """Restart the unit once it may stop, and yield a line if that takes time. Raises StartError after `wait_s`."""
    end_s, is_told = time.monotonic() + wait_s, False
    while True:
        with ExitStack() as turn:  # a host that waits has no turn, because another host may need one to recover
            if not (reason := _reason_to_wait(plan, role, turn)):
                _restart(plan, role)
                return
        if time.monotonic() >= end_s:
            advice = "repeat this command when `zkv health` succeeds; --force restarts it anyway"
            raise StartError(f"{unit_name(role)} was not restarted: {reason}", advice=advice)
        if not is_told:
            yield f"waiting up to {wait_s:g} s to restart {unit_name(role)}: {reason}"
        is_told = True
        time.sleep(_HEALTH_POLL_S)


def _reason_to_wait(plan: Plan, role: str, turn: ExitStack) -> str:
    """Ask the cluster, with the address and keys of this host's gateway, why the unit must not stop. "": it may.

    The answer holds until the caller closes `turn`.
    """
    settings, gateway = plan.settings[role], plan.settings["gateway"]
    is_ready = bool(_ready_processes(plan, role))
    try:
        address, keys = _between_commas(gateway["address"]), Path("/etc/zkv", gateway["keys"])
        client = turn.enter_context(connect(address, keys=keys))
        lacks_turn = turn.enter_context(restart_turn(client, is_ready=is_ready))
        state = read_until_caught_up(lambda: state_of(client.status(), client.shard_map()), time.monotonic, time.sleep)
    except ZkvError as error:
        return f"it is ready, but the health of its cluster is unknown: {error.what}" if is_ready else ""
    if reason := reason_to_wait(state, role, settings["id"], is_ready=is_ready):
        return "; ".join([reason, *(problem.what for problem in find_problems(state) if problem.kind.fails)])
    return lacks_turn


def _ready_processes(plan: Plan, role: str) -> set[int]:
    """Return the numbers of the role's ready processes. They can still listen at the addresses of their last start."""
    places = {*enumerate(_probe_addresses(plan.settings[role])), *enumerate(plan.record.probes.get(role, ()))}
    return {number for number, address in places if _probe(address, "/readyz") == _READY}


def _restart(plan: Plan, role: str) -> None:
    """Start the unit anew, and wait for its processes.

    Those that were ready must become ready again, so that a loop over the hosts is a rolling restart. Others need only
    finish their start, since they may wait for a host that is not installed yet.
    """
    unit, ready = unit_name(role), _ready_processes(plan, role)
    were_ready = {address: number in ready for number, address in enumerate(_probe_addresses(plan.settings[role]))}
    _run("systemctl", "restart", unit)
    end_s = time.monotonic() + _WAIT_S
    while _is_running(unit) and time.monotonic() < end_s:
        if all(_is_back(address, was_ready=was_ready) for address, was_ready in were_ready.items()):
            return
        time.sleep(_POLL_S)
    outcome = f"is not ready after {_WAIT_S} s" if _is_running(unit) else "has ended"
    advice = f"see `journalctl -u {unit}`, correct the cause, and repeat this command before you change another host"
    raise StartError(f"{unit} {outcome}: {_last_line(unit, 'debug')}", advice=advice)


def _is_back(address: str, *, was_ready: bool) -> bool:
    if was_ready:
        return _probe(address, "/readyz") == _READY
    return _probe(address, "/readyz") not in (None, STARTING) and _probe(address, "/healthz") == _READY


def _last_line(unit: str, least_priority: str) -> str:
    _run("journalctl", "--sync")
    name = unit.removesuffix(".service")
    return _run("journalctl", "--identifier", name, "--priority", least_priority, "--lines=1", "--output=cat")


def _probe_addresses(settings: Mapping[str, Any]) -> list[str]:
    """Return the metrics address of each process. Raises StartError if the settings have none."""
    host, _, port = str(settings.get("metrics", "")).rpartition(":")
    count = settings.get("nodes", 1)
    if not (port.isdecimal() and isinstance(count, int)):
        advice = "correct its file in /etc/zkv; the address may be on 127.0.0.1"
        raise StartError(f"`metrics` or `nodes` of {settings['id']} is invalid, so it cannot be probed", advice=advice)
    return [f"{_LOOPBACK.get(host, host)}:{int(port) + index}" for index in range(count)]


def _probe(address: str, path: str) -> str | None:
    """Return the text of the probe's answer, or None without one."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode(errors="replace").strip()
    except OSError, http.client.HTTPException:
        return None


def _is_running(unit: str) -> bool:
    return _run("systemctl", "show", "--property=ActiveState", "--value", unit) in ("active", "reloading")


def _run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode != 0:
        advice = "correct the cause, and repeat this command"
        raise StartError(f"`{' '.join(command)}` has failed: {done.stderr.strip()}", advice=advice)
    return done.stdout.strip()
