"""Sends damaged requests to a gateway process, which has 1 GB of memory. Exits with 1 after a fault.

A fault is a missing reply, a connection that stays open after the end of its input, an unexpected error in a reply or
in the log, a stall of the event loop, or the end of a process.
Each round has its own seed, and a fault names it.

python -m tests.fuzz.gateways.run --seconds 1200 redis mongodb http      # this long for each protocol
python -m tests.fuzz.gateways.run --seed 417 --rounds 1 redis            # repeat one round
"""

import argparse
import itertools
import random
import re
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Protocol

from tests.fuzz.gateways.http_requests import HttpRequests
from tests.fuzz.gateways.links import Fault
from tests.fuzz.gateways.mongo_requests import MongoRequests
from tests.fuzz.gateways.redis_requests import RedisRequests
from tests.gateway.second_client import SecondClient, cap_memory
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.users import requests as users
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

PROTOCOLS = ("redis", "mongodb", "http")
STALL_S = 1.0  # of CPU time, while the second client waits for one reply
_GATEWAY = "gateway1"
_FAULT_IN_LOG = re.compile(r"^.*(?:Traceback|unexpected error|never retrieved)(?:.|\n)*", re.MULTILINE)


class Requests(Protocol):
    def round(self, rng: random.Random) -> None:
        """Send some requests. Raises Fault."""


def _start(stack: ExitStack) -> tuple[Cluster, int]:
    """A cluster with a user, whose gateway also serves clients without a login; and the port of the course's routes."""
    claimed = stack.enter_context(ClaimedPorts(1))
    options = {_GATEWAY: ["--anonymous", "--course", f"127.0.0.1:{claimed.ports[0]}"]}
    cluster = stack.enter_context(Cluster(nodes=1, secure=True, options=options))
    with cluster.client(timeout_s=30) as client:
        client.ask(users.grant("all", Right.ADMIN, "*")).result()
        client.ask(users.add_user("ada", make_verifier("secret", bytes(16)), ["all"])).result()
    cluster.start(_GATEWAY)
    cap_memory(cluster.pid(_GATEWAY))
    return cluster, claimed.ports[0]


def _requests(protocol: str, cluster: Cluster, course_port: int, sent: list[bytes]) -> Requests:
    gateway = cluster.gateway()
    if protocol == "http":
        return HttpRequests(gateway.http_port, course_port, sent)
    return RedisRequests(gateway.redis_port, sent) if protocol == "redis" else MongoRequests(gateway.mongo_port, sent)


def _faults_of_round(cluster: Cluster, requests: Requests, seed: int) -> Iterator[str]:
    logged = len(cluster.log(_GATEWAY))
    health = b"HEAD /openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n"
    with SecondClient(cluster.pid(_GATEWAY), cluster.gateway().http_port, health, b"\r\n\r\n") as second:
        try:
            requests.round(random.Random(seed))
        except (Fault, OSError) as fault:
            yield f"{fault!r}"
    if second.error is not None or second.stall_s > STALL_S:
        yield f"a second client waited for {second.stall_s:.1f} s of CPU time; its error: {second.error!r}"
    if found := _FAULT_IN_LOG.search(cluster.log(_GATEWAY)[logged:]):
        yield found[0][-1_500:]
    if died := cluster.died():
        yield f"ended: {died}"


def fuzz(protocol: str, *, seconds: float, seed: int, rounds: int | None) -> int:
    """Print the faults and the totals. Returns the number of faults."""
    sent: list[bytes] = []
    faults = requests_sent = rounds_done = 0
    with ExitStack() as stack:
        cluster, course_port = _start(stack)
        requests, ends_s = _requests(protocol, cluster, course_port, sent), time.monotonic() + seconds
        for number in itertools.islice(itertools.count(seed), rounds):
            for fault in _faults_of_round(cluster, requests, number):
                faults += 1
                sys.stdout.write(f"{protocol}, seed {number}: {fault}\n  last sent: {sent[-1][:1_000]!r}\n")
                sys.stdout.flush()
            requests_sent, rounds_done = requests_sent + len(sent), rounds_done + 1
            sent[:-1] = []
            if time.monotonic() > ends_s or cluster.died():
                break
    sys.stdout.write(f"{protocol}: {rounds_done} rounds from seed {seed}, {requests_sent} sends, {faults} faults\n")
    return faults


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("protocols", nargs="+", choices=PROTOCOLS)
    parser.add_argument("--seconds", type=float, default=20, help="for each protocol")
    parser.add_argument("--seed", type=int, default=0, help="of the first round")
    parser.add_argument("--rounds", type=int, help="at most")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is stopped
    options = vars(parser.parse_args())
    sys.exit(bool(sum(fuzz(protocol, **options) for protocol in options.pop("protocols"))))


if __name__ == "__main__":
    main()
