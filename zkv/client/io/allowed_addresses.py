"""The clients' part in keeping a test from a real cluster. `zkv.testing.isolation` decides when that applies.

The allowed addresses are in an environment variable, so that they also apply to the test's child processes.
"""

import os
import weakref
from collections.abc import Iterable
from typing import Any, Final

from zkv.errors import InvalidRequest

VARIABLE: Final = "_ZKV_ALLOWED_ADDRESSES"
WITHOUT_ADDRESS: Final["weakref.WeakSet[Any]"] = weakref.WeakSet()  # open clients of `connect()` and `connect_async()`


def are_restricted() -> bool:
    """Whether this process runs a test with zkv's fixtures, or was started by one."""
    return VARIABLE in os.environ


def allow(address: str) -> None:
    """Add an address for the test that runs now, if there is one."""
    if refused([address]):
        os.environ[VARIABLE] += f",{address}"


def refused(addresses: Iterable[str]) -> list[str]:
    """Return those addresses that the running test may not use."""
    listed = os.environ.get(VARIABLE)
    if listed is None:
        return []
    allowed = {numeric(address) for address in listed.split(",")}
    return [address for address in addresses if numeric(address) not in allowed]


def require(addresses: Iterable[str]) -> None:
    """Raise InvalidRequest if the running test may not use one of the addresses."""
    if others := ",".join(refused(addresses)):
        what = f"this test uses zkv's fixtures, but connects to {others}, which the tests did not start"
        marker = f'@pytest.mark.zkv_allow("{others}")'
        raise InvalidRequest(what, advice=f"give no address and leave ZKV_ADDRESS unchanged, or add {marker}")


def numeric(address: str) -> str:
    """Return the address with `127.0.0.1` in place of `localhost`."""
    host, _, port = address.rpartition(":")
    return f"127.0.0.1:{port}" if host == "localhost" else address
