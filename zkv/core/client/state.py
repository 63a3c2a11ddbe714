"""The state of one client: what it knows of the cluster, and every request that has not ended."""

from zkv.core.client.attempts import SubRequest
from zkv.core.client.cache.holder import Holder
from zkv.core.client.cache.read_cache import ReadCache
from zkv.core.client.endpoints import Endpoints
from zkv.core.client.liveness import Liveness
from zkv.core.client.map_cache import MapCache
from zkv.core.client.results import Results
from zkv.core.client.seen_time import SeenTime
from zkv.core.client.sending.in_flight import BackoffQueue, InFlight
from zkv.core.client.sending.outbox import Outbox
from zkv.core.client.sending.window import ByteWindow
from zkv.core.client.shard_lookup import ShardRouting
from zkv.core.client.transactions.snapshot_requests import PageRequest
from zkv.core.client.wait_probes import WaitProbes
from zkv.core.client.write_sessions import ClientSessions
from zkv.core.raft.ready import Rng


class ClientState:
    """The state that the router shares with its handlers for sending, replies, timeouts and admin calls.

    A part of a request waits in `routing` until it is sent, in `in_flight` for a reply, and in `backoff` for its next
    attempt. `results` counts the requests and collects those that have ended. `outbox` has the messages of this turn.
    `reads_in_pieces` has the reads that have met a large value, each with its timeout; see `large_values.transfers`.
    A large request can wait in `window` before it is routed.
    """

    __slots__ = (
        "backoff",
        "cache",
        "endpoints",
        "holder",
        "in_flight",
        "liveness",
        "map_cache",
        "outbox",
        "probes",
        "reads_in_pieces",
        "results",
        "rng",
        "routing",
        "seen",
        "sessions",
        "window",
    )

    def __init__(
        self, addresses: tuple[str, ...], *, direct: bool, rng: Rng, wall_ms: int, now_ms: int, cache: int = 0
    ) -> None:
        self.rng = rng
        self.map_cache = MapCache()
        self.endpoints = Endpoints(addresses, direct=direct, now_ms=now_ms)
        self.results = Results()
        self.reads_in_pieces: list[tuple[SubRequest | PageRequest, int]] = []
        self.seen = SeenTime()
        self.outbox = Outbox(self.seen)
        self.liveness = Liveness(self.endpoints, self.outbox)
        self.cache = ReadCache(cache)
        self.holder = Holder(self.cache, self.outbox, self.endpoints, rng)
        self.routing = ShardRouting(self.map_cache, self.results)
        self.window = ByteWindow()
        self.in_flight = InFlight()
        self.probes = WaitProbes(self.in_flight)
        self.backoff = BackoffQueue(rng)
        self.sessions = ClientSessions(rng, wall_ms, now_ms)
