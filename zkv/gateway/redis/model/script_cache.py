"""The scripts that a gateway knows: those that its clients have run, and those that SCRIPT LOAD has stored.

SCRIPT FLUSH must reach all gateways. It writes a row, and replies only after SCRIPTS_KNOWN_S. A gateway trusts its
scripts for that long after it has read the row, and forgets them when the row has another version.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import RowAddress, Rows, version_of
from zkv.gateway.redis.model.sized_cache import SizedCache
from zkv.gateway.redis.protocol import limits
from zkv.gateway.workers.links import Workers
from zkv.net import machine

STORED: Final = b"script:"  # the prefix of the key of a stored script; its SHA-1 follows
FLUSHED: Final = b"scripts-flushed"  # the key that SCRIPT FLUSH writes
_DIGEST_BYTES: Final = 40


class Scripts:
    """The scripts that one command can use, by their SHA-1 in lower case. `known` is the gateway's cache."""

    def __init__(self, known: SizedCache[bytes] | None = None) -> None:
        self._known = known or SizedCache()
        self._kept: dict[bytes, bytes] = {}  # the gateway can drop a script while the command waits

    def get(self, digest: bytes) -> bytes | None:
        """Return the source of the script with this SHA-1, or None. A found script stays available to this command."""
        source = self._kept.get(digest)
        if source is None and (source := self._known.get(digest)) is not None:
            self._kept[digest] = source
        return source

    def add(self, digest: bytes, source: bytes) -> None:
        """Keep the source of a script under its SHA-1, for this command and in the gateway's cache."""
        self._kept[digest] = source
        self._known.add(digest, source, len(source))


class KnownScripts:
    """A gateway's cache of scripts, and its check for SCRIPT FLUSH. The methods raise ZkvError.

    `database` is the number of the database that has the stored scripts.
    """

    def __init__(self, rows: Rows, database: int) -> None:
        self._rows = rows
        self._database = database
        self._scripts = SizedCache[bytes]()
        self._version = 0
        self._read_s = float("-inf")  # when the read of that version began
        self._workers = Workers()

    def share_with(self, workers: Workers) -> None:
        """Let EVALSHA find the scripts that EVAL has brought to another worker of this gateway."""
        self._workers = workers
        workers.handlers["redis scripts"] = self._sources

    async def _sources(self, version: int, digests: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the known scripts among these, unless a SCRIPT FLUSH lies between the two workers."""
        return {
            one: source
            for one in digests
            if version == self._version and (source := self._scripts.get(one)) is not None
        }

    async def current(self, digests: Iterable[bytes]) -> Scripts:
        """Return the scripts that a command may use, after loading the stored ones among `digests`.

        The result reflects each SCRIPT FLUSH that had replied before this call. The command can add scripts to it.
        """
        began_s = machine.monotonic_s()
        if began_s - self._read_s >= limits.SCRIPTS_KNOWN_S:
            flushed = self._address(FLUSHED)
            version = version_of((await self._rows.load([flushed])).rows[flushed])
            if began_s >= self._read_s:
                self._scripts = self._scripts if version == self._version else SizedCache()
                self._version, self._read_s = version, began_s
        scripts = Scripts(self._scripts)
        unknown = {
            self._address(STORED + one): one
            for one in digests
            if scripts.get(one) is None and len(one) == _DIGEST_BYTES
        }
        if unknown:
            version = self._version
            for address, row in (await self._rows.load([*unknown])).rows.items():
                if row is not None:
                    scripts.add(unknown[address], row.value[r.HEADER_BYTES :])
            missing = [one for one in unknown.values() if scripts.get(one) is None]
            for found in await self._workers.ask_others("redis scripts", version, missing) if missing else ():
                for digest, source in found.items():
                    scripts.add(digest, source)
        return scripts

    async def flushed(self) -> None:
        """Wait after the commit of SCRIPT FLUSH until no gateway uses the earlier scripts."""
        await asyncio.sleep(limits.SCRIPTS_KNOWN_S * limits.CLOCK_MARGIN)

    def _address(self, key: bytes) -> RowAddress:
        return RowAddress(self._database, r.metadata_key(key))
