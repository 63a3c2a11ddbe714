"""A Redis or Valkey server, or all primaries of a Redis Cluster, as the source of an import. It is only read."""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from hiredis import ReplyError

from zkv.errors import InvalidRequest, NotPossible
from zkv.gateway.redis.model.rows import slot_of
from zkv.moving.redis.changed_keys import Changes
from zkv.moving.redis.connection import Address, Connection, Login, Words
from zkv.moving.redis.replica_lag import ADVICE, Catching, Replication, is_detached, is_replica

_PORT: Final = 6379
_SCANNED_KEYS: Final = 2_000
_REDIRECTIONS_MAX: Final = 8
_ROUND_S: Final = 0.1  # between two questions for changes, at least
_SILENT_S: Final = 1.0  # a shorter wait for a replica is not mentioned
_DATABASE: Final = re.compile(r"^db(\d+):keys=(\d+)", re.MULTILINE)
_FIELD: Final = re.compile(r"^(\w+):(\S*)", re.MULTILINE)


class Dump(NamedTuple):
    """A key of the source with its DUMP `payload`, which is None if the key does not exist.

    `expires_ms` is its expiry time in milliseconds since 1970, or 0 if it has no TTL.
    """

    key: bytes
    payload: bytes | None
    expires_ms: int


class Source:
    """Reads keys and their changes from the servers of a source. The methods raise ZkvError.

    `was_detached` is set when a replica is seen without its link, and stays set until the caller clears it.
    """

    def __init__(self, uri: str, password: str | None, timeout_s: float) -> None:
        try:
            parts = urlsplit(uri)
            self._seed: Address = parts.hostname or "", parts.port or _PORT
            self.only_database = int(parts.path[1:]) if parts.path[1:] else None
            if parts.query or parts.fragment or not parts.hostname:
                raise ValueError
        except ValueError:
            advice = "write it as redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS"
            raise InvalidRequest("the URI of --from is not valid", advice=advice) from None
        password = unquote(parts.password) if parts.password else password
        self._login = Login(unquote(parts.username or ""), password, parts.scheme in ("rediss", "valkeys"), timeout_s)
        self.identity = f"redis {self._seed} {self.only_database}"
        self._connections: dict[Address, Connection] = {}
        self._changes: dict[Address, Changes] = {}
        self._primaries = [self._seed]
        self._owners: dict[int, Address] = {}  # of the slots
        self._ids: dict[Address, str] = {}  # of the nodes of a cluster; they stay when a restart changes the address
        self._swaps: list[list[str]] = []
        self._lives: dict[str, tuple[str, str]] = {}
        self._round_s = 0.0
        self._is_cluster = self._is_old = self.was_detached = False

    def connect(self, say: Callable[[str], None]) -> None:
        """Find out the kind and version of the source, and wait until its replicas have caught up."""
        info = self._info(self._seed, "server")
        self._is_cluster = "_mode:cluster" in info
        self._is_old = re.search(r"redis_version:[1-6]\.", info) is not None
        if "_mode:sentinel" in info:
            raise InvalidRequest("--from names a Sentinel", advice="name the primary")
        self.wait_for_replicas(say, lambda: False)
        self.require_same_data()

    def require_same_data(self) -> dict[str, tuple[str, str]]:
        """Raise NotPossible if a server or its primary has restarted since the last call, and can have lost writes.

        Returns the run id and the replication id of each server, which a later import passes to `continues`.
        """
        lives = {}
        for address in self._primaries:
            fields = {**dict(_FIELD.findall(self._info(address, "server"))), **self._replication(address)}
            name, history = str(self._at(address)), fields["master_replid"] if is_replica(fields) else ""
            run, node = fields.get("run_id", ""), self._ids.get(address, name)
            lives[name] = lives[node] = run, history
            old_run, old_history = self._lives.get(node) or self._lives.get(name, lives[name])
            if old_run != run or (history and old_history not in (history, fields.get("master_replid2"))):
                what = f"the source {name} or its primary has restarted, and can have lost writes; zkv keeps its copy"
                raise NotPossible(what, advice="to copy the present state of the source, run it again with --replace")
        self._lives |= lives
        return self._lives

    def wait_for_replicas(self, say: Callable[[str], None], is_patient: Callable[[], bool]) -> None:
        """Return when each replica among the servers has all writes that were made before this call.

        Raises NotPossible if no replica makes progress within the timeout, unless `is_patient` returns True.
        """
        catching, said, progress = Catching(self._replication), "", 0
        began_s = moved_s = time.monotonic()
        while True:
            self._find_primaries()
            if (obstacle := catching.obstacle(self._primaries)) is None:
                return
            if catching.progress > progress:
                progress, moved_s = catching.progress, time.monotonic()
            if time.monotonic() - moved_s > self._login.timeout_s and not is_patient():
                raise NotPossible(obstacle, advice=ADVICE)
            if obstacle != said and time.monotonic() - began_s > _SILENT_S:
                say(f"waiting: {(said := obstacle)}")
            self.collect()
            time.sleep(_ROUND_S)

    def _replication(self, address: Address) -> Replication:
        fields = dict(_FIELD.findall(self._info(address, "replication")))
        self.was_detached |= is_detached(fields)
        return fields

    def continues(self, earlier: Mapping[str, tuple[str, str]]) -> bool:
        """Whether no server or its primary has restarted since `require_same_data` gave `earlier` to a former run."""
        return all(self._lives.get(name, life) == life for name, life in earlier.items())

    def has_database(self, database: int) -> bool:
        """Whether the source has this database, with or without keys."""
        try:
            self._at(self._seed).ask("DBSIZE", database=database)
        except NotPossible:
            return False
        return True

    @property
    def inexact_ms(self) -> int:
        """By how much an expiry time can be wrong: 0, or a second for Redis 6 and earlier, which tell only the TTL."""
        return 1_000 if self._is_old else 0

    def close(self) -> None:
        """Close all connections."""
        for connection in self._connections.values():
            connection.close()
        for changes in self._changes.values():
            changes.close()

    def _at(self, address: Address) -> Connection:
        return self._connections.setdefault(address, Connection(address, self._login))

    def _info(self, address: Address, section: str) -> str:
        return bytes(self._at(address).ask("INFO", section)).decode(errors="replace")

    def _find_primaries(self) -> None:
        """Find the primaries of a Redis Cluster, including those without slots, which can have keys in a migration."""
        if not self._is_cluster:
            return
        self._primaries, self._owners = [], {}
        for line in self._at(self._seed).ask("CLUSTER", "NODES").decode(errors="replace").splitlines():
            words = line.split()
            flags, ranges = {*words[2].split(",")}, [one.split("-") for one in words[8:] if not one.startswith("[")]
            if "master" in flags and (ranges or not flags & {"fail", "noaddr", "handshake"}):
                numeric, name = (*words[1].split(","), "")[:2]
                host, port = self._address(numeric.partition("@")[0])
                self._primaries.append(address := (name if name and self._login.has_tls else host, port))
                self._ids[address] = words[0]
                self._owners |= {slot: address for one in ranges for slot in range(int(one[0]), int(one[-1]) + 1)}
        self._primaries.sort()

    def _address(self, text: str) -> Address:
        host, _, port = text.rpartition(":")
        return host or self._seed[0], int(port)

    def sizes(self) -> dict[int, int]:
        """Return the number of keys in each imported database that has any, summed over all primaries."""
        sizes = Counter[int]()
        for address in self._primaries:
            sizes += {int(one): int(keys) for one, keys in _DATABASE.findall(self._info(address, "keyspace"))}
        return {one: keys for one, keys in sorted(sizes.items()) if self.only_database in (None, one)}

    def functions(self) -> list[bytes]:
        """Return the FUNCTION DUMP payload of each primary, or an empty list for Redis 6 and earlier."""
        return [] if self._is_old else [self._at(address).ask("FUNCTION", "DUMP") for address in self._primaries]

    def keys(self, database: int) -> Iterator[list[bytes]]:
        """Yield the keys of a database in batches. Each key that exists throughout the scan occurs at least once."""
        for address in [*self._primaries]:
            cursor = None
            while cursor != b"0":
                cursor, keys = self._at(address).ask("SCAN", cursor or 0, "COUNT", _SCANNED_KEYS, database=database)
                yield keys

    def types(self, database: int, keys: Sequence[bytes]) -> list[bytes]:
        """Ask the source for the TYPE of each key, in the order of `keys`. A key that does not exist gives `none`."""
        return [replies[0] for replies in self._ask_each(database, keys, ("TYPE",))]

    def dumps(self, database: int, keys: Sequence[bytes]) -> list[Dump]:
        """Read the values and expiry times of keys. `changed_keys` reports a key that changes between the two reads."""
        names = ("DUMP", "PTTL", "TIME") if self._is_old else ("DUMP", "PEXPIRETIME")
        dumps = []
        for key, (payload, expiry, *now) in zip(keys, self._ask_each(database, keys, names), strict=True):
            base_ms = int(now[0][0]) * 1_000 + int(now[0][1]) // 1_000 if now else 0
            dumps.append(Dump(key, None if expiry == -2 else payload, base_ms + expiry if expiry >= 0 else 0))
        return dumps

    def _ask_each(self, database: int, keys: Sequence[bytes], names: Sequence[str]) -> list[list[Any]]:
        """Run the commands `names` for each key on the server that has it, and return each key's list of replies."""
        by_server: dict[Address, list[bytes]] = {}
        for key in keys:
            owner = self._owners.get(slot_of(key), self._seed) if self._is_cluster else self._seed
            by_server.setdefault(owner, []).append(key)
        found: dict[bytes, list[Any]] = {}
        for address, own in by_server.items():
            replies = self._at(address).ask_all([_words(name, key) for key in own for name in names], database)
            for place, key in enumerate(own):
                some = found[key] = replies[place * len(names) : (place + 1) * len(names)]
                if ReplyError in map(type, some):
                    found[key] = [self._redirected(address, database, _words(name, key)) for name in names]
        return [found[key] for key in keys]

    def _redirected(self, address: Address, database: int, words: Words) -> Any:
        """Send a command to `address`, follow MOVED and ASK redirections, and return the final reply.

        A MOVED also updates the known owner of the slot. An error reply is raised as a ZkvError.
        """
        before: list[Words] = []
        for _ in range(_REDIRECTIONS_MAX):
            reply = self._at(address).ask_all([*before, words], database)[-1]
            if not isinstance(reply, ReplyError) or not str(reply).startswith(("MOVED ", "ASK ")):
                return self._at(address).checked(words, reply)
            kind, slot, target = str(reply).split()
            address, before = self._address(target), [("ASKING",)] if kind == "ASK" else []
            if kind == "MOVED":
                self._owners[int(slot)] = address
        raise NotPossible("the servers of the source redirect a key in a circle", advice="run the command again")

    def collect(self) -> None:
        """Read the reports of changes that have arrived. Call it often, so that the servers need not buffer them."""
        for changes in self._changes.values():
            changes.collect()

    def changed_keys(self) -> set[bytes] | None:
        """Return the keys of any database that have changed since the last call, or None if any key can have.

        The result is None at the first call, and after a lost connection, a flush, SWAPDB or a change of primaries. The
        call sleeps if the last one was less than _ROUND_S ago.
        """
        time.sleep(max(self._round_s + _ROUND_S - time.monotonic(), 0))
        self._round_s = time.monotonic()
        self._find_primaries()
        gone = self._changes.keys() - self._primaries
        for address in gone:
            self._changes.pop(address).close()
        for address in self._primaries:
            self._changes.setdefault(address, Changes(Connection(address, self._login)))
        taken = [changes.take() for changes in self._changes.values()]
        swaps = [re.findall(r"cmdstat_swapdb:calls=\d+", self._info(one, "commandstats")) for one in self._primaries]
        has_swapped, self._swaps = swaps != self._swaps, swaps
        return None if gone or has_swapped or None in taken else {key for keys in taken for key in keys or ()}


def _words(name: str, key: bytes) -> Words:
    return (name,) if name == "TIME" else (name, key)
