"""The keys of a secured cluster: their files, and the keys that this process uses.

CURVE has no certificates, so all coordinators and nodes share one key pair, the cluster's. It proves a server to its
clients and to other servers. Administrators share a second pair. Users share a third pair, which only lets a client
connect and log in. The key file of the nodes lists the public keys of both other pairs.
"""

import logging
import os
from dataclasses import dataclass, field, replace
from enum import StrEnum
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import zmq

from zkv.core.protocol.connection_string import Credentials
from zkv.errors import InvalidRequest, StartError

NODE_FILE: Final = "node.keys"
ADMIN_FILE: Final = "admin.keys"
CLIENT_FILE: Final = "client.keys"
VARIABLE: Final = "ZKV_KEYS"
USER_VARIABLE: Final = "ZKV_USER"  # from a command to its child processes
PASSWORD_VARIABLE: Final = "ZKV_PASSWORD"
_FORMAT: Final = 1
_SERVERS_MAX: Final = 2  # the present key of the cluster and the next one
_OTHERS_MASK: Final = 0o077  # the permissions of group and others
_WORLD_MASK: Final = 0o007  # for a file that root or another owner shares with a service through its group

KeyFile = str | os.PathLike[str] | None  # None and "": no keys

log = logging.getLogger("zkv")


class KeyClass(StrEnum):
    """What a connection has proved by its key."""

    SERVER = "server"  # a coordinator or a node
    ADMIN = "admin"  # a client with all rights
    CLIENT = "client"  # a client that must log in
    PLAIN = "plain"  # nothing: it has no key, and the cluster still moves to keys


@dataclass(frozen=True, slots=True, kw_only=True)
class Keys:
    """The content of a key file. All keys are in Z85, 40 characters each.

    - `public` and `secret` are the holder's own pair.
    - `servers` has the public keys that prove a server of the cluster: one, or two during a rotation.
    - `accepts` has the public keys of servers and administrators. It is empty in the file of a client.
    - `clients` has the public keys with which a client must log in.
    """

    public: str
    secret: str = field(repr=False)
    servers: tuple[str, ...]
    accepts: tuple[str, ...] = ()
    clients: tuple[str, ...] = ()
    format: int = _FORMAT

    def ids(self) -> list[str]:
        """Return a short name for each set of keys that the file knows, first for the set that its holder uses.

        The three files of one step of a rotation have the same names, which reveal no key.
        """
        return [blake2b(key.encode(), digest_size=4).hexdigest() for key in self.servers]

    def classes(self) -> dict[str, KeyClass]:
        """What each accepted public key proves."""
        found = dict.fromkeys(self.clients, KeyClass.CLIENT) | dict.fromkeys(self.accepts, KeyClass.ADMIN)
        return found | {key: KeyClass.SERVER for key in (self.public, *self.servers) if key in self.accepts}


class ClusterKeys(NamedTuple):
    """The keys of a new cluster: for its coordinators and nodes, for administrators, and for clients that log in."""

    node: Keys
    admin: Keys
    client: Keys


def make_keys() -> ClusterKeys:
    """Generate the three key pairs of a new cluster: for its servers, administrators and users."""
    (public, secret), (admin, admin_secret) = _new_pair(), _new_pair()
    node = Keys(public=public, secret=secret, servers=(public,), accepts=(public, admin))
    node, client = _with_client(node)
    return ClusterKeys(node, Keys(public=admin, secret=admin_secret, servers=(public,)), client)


def _new_pair() -> tuple[str, str]:
    public, secret = zmq.curve_keypair()
    return public.decode(), secret.decode()


def _with_client(node: Keys) -> tuple[Keys, Keys]:
    public, secret = _new_pair()
    return replace(node, clients=(*node.clients, public)), Keys(public=public, secret=secret, servers=node.servers)


def write_keys(path: Path, keys: Keys) -> None:
    """Write a new file that only its owner can read. Raises StartError if it cannot be written, or exists."""
    try:
        number = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        advice = "use these keys, or choose another directory: a cluster does not accept new keys of another file"
        raise StartError(f"{path} exists", advice=advice) from None
    except OSError as error:
        raise StartError(f"cannot write {path}: {error.strerror}", advice="choose a writable directory") from error
    with open(number, "wb") as file:
        file.write(msgspec.json.format(msgspec.json.encode(keys)) + b"\n")


def replace_keys(path: Path, keys: Keys) -> None:
    """Replace the key file at `path` atomically by one with these keys. Raises StartError if that fails."""
    temporary = path.with_suffix(".new")
    temporary.unlink(missing_ok=True)
    write_keys(temporary, keys)
    temporary.replace(path)


def make_key_files(directory: Path) -> None:
    """Generate the keys of a new cluster, and write its three key files. Raises StartError if one exists."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise StartError(f"cannot create {directory}: {error.strerror}", advice="choose another directory") from error
    files = dict(zip((NODE_FILE, ADMIN_FILE, CLIENT_FILE), make_keys(), strict=True))
    for name in files:
        if (directory / name).exists():
            raise StartError(f"{directory / name} exists", advice="use these keys, or choose another directory")
    for name, keys in files.items():
        write_keys(directory / name, keys)


def add_client_file(directory: Path) -> bool:
    """Add the file for users to the keys of a cluster that has none. Returns whether that was necessary.

    Coordinators and nodes accept it after a restart with the changed file. Raises StartError.
    """
    path = directory / NODE_FILE
    if (directory / CLIENT_FILE).exists() or not path.exists():
        return False
    node = read_keys(path)
    assert node is not None
    node, client = _with_client(node)
    replace_keys(path, node)
    write_keys(directory / CLIENT_FILE, client)
    return True


def read_keys(path: KeyFile) -> Keys | None:
    """Read and check a key file, or return None without a path. Logs a warning if other users can read it.

    Raises StartError if it is unreadable or damaged. The error shows no part of a key.
    """
    if not path:
        return None
    if not isinstance(path, str | os.PathLike):
        raise InvalidRequest(f"keys must be the path of a key file, not {type(path).__name__}")
    try:
        with open(path, "rb") as file:
            status, content = os.fstat(file.fileno()), file.read()
    except OSError as error:
        advice = f"give a key file that this user can read, as made by `zkv keys init`, in `--keys` or {VARIABLE}"
        raise StartError(f"cannot read the key file {os.fspath(path)}: {error.strerror}", advice=advice) from error
    try:
        keys = msgspec.json.decode(content, type=Keys)
        is_valid = keys.format == _FORMAT and _are_valid(keys)
    except msgspec.DecodeError, UnicodeDecodeError:  # its message could cite the file
        is_valid = False
    if not is_valid:
        advice = f"copy {NODE_FILE} or {ADMIN_FILE} again from the directory of `zkv keys init`"
        raise StartError(f"{os.fspath(path)} is not a key file of this version, or is damaged", advice=advice)
    is_for_group = status.st_uid != os.geteuid() or (status.st_uid == 0 and status.st_gid != 0)
    mask, mode = (_WORLD_MASK, "640") if is_for_group else (_OTHERS_MASK, "600")
    if status.st_mode & mask:
        log.warning("other users can read the key file %s; run `chmod %s %s`", os.fspath(path), mode, os.fspath(path))
    return keys


def _are_valid(keys: Keys) -> bool:
    try:
        all_keys = [key.encode("ascii") for key in (keys.public, *keys.servers, *keys.accepts, *keys.clients)]
        is_pair = zmq.curve_public(keys.secret.encode("ascii")) == all_keys[0]
    except ValueError, zmq.ZMQError:
        return False
    return is_pair and 1 <= len(keys.servers) <= _SERVERS_MAX and all(len(key) == len(keys.public) for key in all_keys)


class ProcessKeys:
    """The default keys and user for the connections of this process. Only a `zkv` command sets them.

    Its child processes find the name of the key file in ZKV_KEYS, and the user in ZKV_USER and ZKV_PASSWORD.
    """

    def __init__(self) -> None:
        self.current: Keys | None = None
        self.credentials: Credentials | None = None

    def use(self, path: KeyFile) -> None:
        """Read the key file, and make its keys the default for this process and its children. Raises StartError.

        With None or "", forget the default keys and the user instead.
        """
        if not path:
            self.clear()
            return
        self.current = read_keys(path)
        os.environ[VARIABLE] = os.fspath(path)

    def key_ids(self) -> str:
        """Return `Keys.ids` of the keys in use for a status report, separated by spaces. Empty: there are none."""
        return " ".join(self.current.ids()) if self.current is not None else ""

    def log_in(self, credentials: Credentials) -> None:
        """Make these credentials the default for new clients of this process, and pass them on to its children."""
        self.credentials = credentials
        os.environ[USER_VARIABLE], os.environ[PASSWORD_VARIABLE] = credentials

    def use_variable(self) -> None:
        """Use the keys and the user of the command that has started this process."""
        self.use(os.environ.get(VARIABLE))
        user = os.environ.get(USER_VARIABLE)
        if user:
            self.credentials = Credentials(user, os.environ.get(PASSWORD_VARIABLE, ""))

    def clear(self) -> None:
        """Forget the default keys and user, also for child processes, as for a new cluster without keys."""
        self.credentials = None
        os.environ.pop(USER_VARIABLE, None)
        if self.current is not None:
            self.current = None
            os.environ.pop(VARIABLE, None)


PROCESS_KEYS: Final = ProcessKeys()
