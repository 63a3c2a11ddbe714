"""Helpers for the commands of all protocols that change users and roles."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.access.scram import SALT_BYTES, Verifier, make_verifier
from zkv.errors import ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.presence import create_settings_table
from zkv.gateway.service import SETTINGS_TABLE
from zkv.net import machine

_ROLES_LOCK: Final = b"users/lock"


async def new_verifier(password: str) -> Verifier:
    """Hash a password with a new random salt into the verifier to store. The hashing runs in a thread."""
    return await asyncio.to_thread(make_verifier, password, machine.token_bytes(SALT_BYTES))


@asynccontextmanager
async def changing_roles(client: AsyncClient) -> AsyncIterator[None]:
    """Hold a cluster-wide lock during a change of roles. Raises ZkvError.

    A change reads the roles and then replaces them, so it must exclude other gateways and protocols.
    """
    await create_settings_table(client)
    async with client.lock(_ROLES_LOCK, table=SETTINGS_TABLE):
        yield


async def await_changed_rules(client: AsyncClient, access: Access) -> None:
    """Wait until this gateway has read the cluster's latest rules, so that a new user can log in at once.

    It gives up silently after five times READ_S, or if the cluster does not answer.
    """
    with suppress(ZkvError):  # the change has taken effect
        version = (await client.access_rules()).version
        await access.await_version(version)
        await access.workers.ask_others("rules", version)
