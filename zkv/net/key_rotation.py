"""Replaces the keys of a cluster in three steps, without a pause.

1. All files name the next keys, too. The next files are in the directory `next`.
2. The next files replace the present ones. They also name the old keys.
3. The old keys are removed.

Processes and clients understand each other while their files are at most one step apart.
"""

from dataclasses import replace
from pathlib import Path
from typing import Final

from zkv.net.keys import (
    ADMIN_FILE,
    CLIENT_FILE,
    NODE_FILE,
    ClusterKeys,
    Keys,
    add_client_file,
    make_keys,
    read_keys,
    replace_keys,
    write_keys,
)

STEPS: Final = 3
_NEXT: Final = "next"
_FILES: Final = (ADMIN_FILE, CLIENT_FILE, NODE_FILE)  # the last one to be changed decides which step is next


def rotate(directory: Path) -> int:
    """Rewrite the key files in `directory` for the next of the three steps, and return its number.

    The files show which step is next, so a failed call can be repeated. Raises StartError.
    """
    add_client_file(directory)
    present, following = _read(directory), directory / _NEXT
    if len(present.node.servers) == 1:
        if not (following / NODE_FILE).exists():
            _make_next(present, following)
        _write(directory, _naming(present, _read(following)))
        return 1
    if following.exists():
        for name in _FILES:
            if (following / name).exists():
                (following / name).replace(directory / name)
        following.rmdir()
        return 2
    _write(directory, _alone(present))
    return 3


def next_ids(directory: Path) -> list[str] | None:
    """Return `Keys.ids` of the files after the next step, or None for step 1, which cuts no process off."""
    node = read_keys(directory / NODE_FILE)
    assert node is not None
    if len(node.servers) == 1:
        return None
    if (directory / _NEXT / NODE_FILE).exists():
        return node.ids()[::-1]
    return node.ids() if (directory / _NEXT).exists() else node.ids()[:1]  # step 2 can have failed at its end


def _make_next(present: ClusterKeys, following: Path) -> None:
    """Write new keys that also name the present ones."""
    following.mkdir(mode=0o700, exist_ok=True)
    for name, keys in zip(_FILES, _in_order(_naming(make_keys(), present)), strict=True):
        (following / name).unlink(missing_ok=True)
        write_keys(following / name, keys)


def _naming(own: ClusterKeys, other: ClusterKeys) -> ClusterKeys:
    """Return the keys `own`, changed so that they also accept the public keys of `other`."""
    servers = (own.node.public, other.node.public)
    node = replace(
        own.node,
        servers=servers,
        accepts=(own.node.public, own.admin.public, other.node.public, other.admin.public),
        clients=(own.client.public, other.client.public),
    )
    return ClusterKeys(node, replace(own.admin, servers=servers), replace(own.client, servers=servers))


def _alone(own: ClusterKeys) -> ClusterKeys:
    """Return the keys `own`, changed so that they accept no other keys."""
    servers = (own.node.public,)
    node = replace(own.node, servers=servers, accepts=(own.node.public, own.admin.public), clients=(own.client.public,))
    return ClusterKeys(node, replace(own.admin, servers=servers), replace(own.client, servers=servers))


def _read(directory: Path) -> ClusterKeys:
    node, admin, client = (read_keys(directory / name) for name in (NODE_FILE, ADMIN_FILE, CLIENT_FILE))
    assert node is not None
    assert admin is not None
    assert client is not None
    return ClusterKeys(node, admin, client)


def _write(directory: Path, keys: ClusterKeys) -> None:
    for name, one in zip(_FILES, _in_order(keys), strict=True):
        replace_keys(directory / name, one)


def _in_order(keys: ClusterKeys) -> tuple[Keys, Keys, Keys]:
    return keys.admin, keys.client, keys.node
