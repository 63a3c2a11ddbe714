"""`zkv keys enforce`: ends all connections without keys, after a check that the cluster does not need them."""

import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from zkv.core.link_waits import connect_ms
from zkv.core.protocol.key_migration import KeyStep, KeyStepAnswer, SetKeyStep
from zkv.core.shardmap.messages import MapSnapshot
from zkv.errors import NotPossible
from zkv.net.direct_request import ask_directly

_THREADS: Final = 32
_CONNECT_S: Final = connect_ms(0) / 1_000
_DISCONNECT_S: Final = 1.0  # for the connections between processes that have just changed to keys
_POLL_S: Final = 0.1


class Process(NamedTuple):
    """A coordinator or node of the shard map."""

    name: str
    address: str


def processes_of(found: MapSnapshot) -> list[Process]:
    """Return the name and address of each coordinator and node in the shard map. Gateways are not included."""
    coordinators = [Process("coordinator", address) for address in found.coordinators]
    return [*coordinators, *(Process(node.node, node.address) for node in found.nodes)]


def enforce(processes: list[Process], confirm: Callable[[list[str]], None]) -> None:
    """Make all processes end and refuse connections without keys, by taking them through the steps of `KeyStep`.

    Raises NotPossible if a process cannot follow. If hosts are still connected without keys, `confirm` gets them first.
    If `confirm` raises, the processes go back to the first step, unless an earlier run has already made one of them
    refuse connections without keys.
    """
    answers = _ask(processes, None)
    _require(answers, KeyStep.PLAIN, "accept no keys, or do not answer")
    is_repeated = any(one is not None and not one.step.accepts_plain for one in answers.values())
    try:
        _require(_ask(processes, KeyStep.CONNECT), KeyStep.CONNECT, "did not change to keys")
        hosts = _connected(processes)
        if hosts:
            confirm(hosts)
    except BaseException:
        if not is_repeated:
            _ask(processes, KeyStep.PLAIN)
        raise
    for step in (KeyStep.CLOSE, KeyStep.ENFORCED):
        _require(_ask(processes, step), step, "have not ended their connections without keys")


def _ask(processes: list[Process], step: KeyStep | None) -> Mapping[Process, KeyStepAnswer | None]:
    def ask(process: Process) -> KeyStepAnswer | None:
        answer = ask_directly(process.address, SetKeyStep(1, step), _CONNECT_S)
        return answer if isinstance(answer, KeyStepAnswer) else None

    with ThreadPoolExecutor(_THREADS) as threads:  # together, so that they differ for a short time only
        return dict(zip(processes, threads.map(ask, processes), strict=True))


def _require(answers: Mapping[Process, KeyStepAnswer | None], step: KeyStep, problem: str) -> None:
    late = [f"{name} at {address}" for (name, address), one in answers.items() if one is None or one.step < step]
    if late:
        advice = "start them with `--keys FILE --accept-plain`, or remove them; then repeat the command"
        raise NotPossible(f"these processes {problem}: {', '.join(late)}", advice=advice)


def _connected(processes: list[Process]) -> list[str]:
    """Wait until all processes connect to each other with keys, and return the hosts that still connect without.

    Raises NotPossible if a secured port is not reached within _CONNECT_S.
    """
    began_s = time.monotonic()
    while True:
        answers = _ask(processes, None)
        _require(answers, KeyStep.CONNECT, "did not change to keys")
        found = [one for one in answers.values() if one is not None]
        missing = sorted({address for one in found for address in one.unconnected})
        hosts = sorted({host for one in found for host in one.plain_hosts})
        waited_s = time.monotonic() - began_s
        if not missing and (not hosts or waited_s > _DISCONNECT_S):
            return hosts
        if waited_s > _CONNECT_S:
            advice = "let the firewall pass the secured ports, which are 500 above the usual ones"
            raise NotPossible(f"no connection to the secured ports of {', '.join(missing)}", advice=advice)
        time.sleep(_POLL_S)
