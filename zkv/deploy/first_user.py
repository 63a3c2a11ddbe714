"""Adds the first user as soon as the cluster has formed: `python -m zkv.deploy.first_user FILE`.

Each host runs this with the same verifier, so neither their order nor a repetition matters. The gateways serve no
client meanwhile. The file is deleted afterwards, so that a later start cannot bring the first password back.
"""

import os
import sys
import time
from pathlib import Path
from typing import Final

import msgspec

from zkv.client.client import Client, connect
from zkv.core.access.rules import ALL_TABLES, Right, User
from zkv.core.client.users import requests
from zkv.errors import Timeout, Unavailable
from zkv.server.logs import begin_logging, log

_PAUSE_S: Final = 0.5


def add_first_user(client: Client, user: User) -> bool:
    """Add the user with all rights, unless the cluster has ever had a user. Return whether it had none."""
    if client.access_rules().has_users:
        return False
    (role,), (verifier,) = user.roles, user.verifiers
    client.ask(requests.grant(role, Right.ADMIN, ALL_TABLES)).result()
    client.ask(requests.add_user(user.name, verifier, [role])).result()
    return True


def main(path: Path) -> None:
    """Wait for the cluster of ZKV_ADDRESS and ZKV_KEYS, and give it the user in the file."""
    begin_logging("first-user")
    user = msgspec.json.decode(path.read_bytes(), type=User)
    while path.exists():
        try:
            with connect(os.environ["ZKV_ADDRESS"], keys=os.environ["ZKV_KEYS"]) as client:
                is_added = add_first_user(client, user)
        except (Timeout, Unavailable) as error:
            log.info("waiting for the cluster: %s", error.what)
            time.sleep(_PAUSE_S)
        else:
            log.info("%s", f"added the user {user.name}" if is_added else "the cluster already has users")
            path.unlink()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
