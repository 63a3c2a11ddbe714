"""The other coordinators as this one knows them: name, incarnation, address and time of the last message.

Each coordinator sends a CoordinatorHello regularly. After a start the others are therefore known soon, and a
coordinator with a new data directory is detected (rule 1).
"""

from collections.abc import Mapping
from typing import Final

from zkv import limits
from zkv.core.log_lines import warning
from zkv.core.protocol import versions
from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.core.protocol.coordinator_group import CoordinatorHello, CoordinatorInfo, GroupMessage
from zkv.core.raft.messages import Member, Membership
from zkv.ids import NodeId, ReplicaId

HELLO_MS: Final = 500
TRY_ADDRESS_MS: Final = 2_000  # how long each known address of a silent coordinator is tried
NO_LEADER_MS: Final = 5_000  # without a leader for this long, the log says which coordinators are missing
TOLD_MAX: Final = 100
CoordinatorRow = dict[str, int | str | None]


class CoordinatorPeers:
    """What this coordinator has received from the others, by name. `given` lists the configured ones and `me`."""

    def __init__(self, me: NodeId, incarnation: int, given: tuple[CoordinatorInfo, ...]) -> None:
        self.info = next(info for info in given if info.name == me)
        self.known: dict[NodeId, CoordinatorHello] = {}
        self.incarnation = incarnation
        self._given = given
        self._heard_ms: dict[NodeId, int] = {}
        self._hello_at_ms = 0
        self._now_ms = 0
        self._leader_seen_ms: int = 10**18  # until the first check
        self._last_state: tuple[int, int] = (0, 0)
        self._log_lines: dict[NodeId, str] = {}
        self._logged_lines: dict[NodeId, str] = {}

    def hello_received(self, hello: CoordinatorHello, membership: Membership, now_ms: int) -> bool:
        """Record the hello of another coordinator, and return True.

        Return False and ignore it if the sender has this coordinator's name, or if it is no voter and another
        coordinator of its name is active.
        """
        previous = self.known.get(hello.name)
        if hello.name == self.info.name:
            return False
        voters = {(voter.node, voter.incarnation) for voter in membership.voters}
        if previous is not None and previous.incarnation != hello.incarnation:
            is_member = (hello.name, hello.incarnation) in voters
            is_active = now_ms - self._heard_ms[hello.name] <= limits.NODE_DOWN_MS
            if is_active and not is_member:
                self._log(
                    hello.name, f"coordinator {hello.name} is already running: a second one of that name is ignored"
                )
                return False
        if previous is None or previous.incarnation != hello.incarnation:
            self._hello_at_ms = now_ms  # answer at once: the sender may wait for it
            is_lost = any(name == hello.name for name, _ in voters) and (hello.name, hello.incarnation) not in voters
            if is_lost:
                self._log(
                    hello.name,
                    f"coordinator {hello.name} came back with a new data directory; its replica will be replaced",
                )
        self.known[hello.name] = hello
        self._heard_ms[hello.name] = self._now_ms = now_ms
        return True

    def refuses(self, hello: CoordinatorHello, finished: int) -> bool:
        """Whether the other coordinator's protocol is incompatible, or below the `finished` one. Logs the reason."""
        peer = f"refused coordinator {hello.name}: it"
        if refusal := versions.server_refusal(peer, hello.protocol, "this coordinator", finished):
            self._log(hello.name, refusal)
        return bool(refusal)

    def protocols(self, wanted: Mapping[NodeId, CoordinatorInfo]) -> dict[NodeId, int]:
        """Return the protocol that each other wanted coordinator has stated last, or 0."""
        others = [name for name in wanted if name != self.info.name]
        return {name: self.known[name].protocol if name in self.known else 0 for name in others}

    def hellos(
        self, now_ms: int, replica: ReplicaId, wanted: Mapping[NodeId, CoordinatorInfo]
    ) -> list[tuple[NodeId, GroupMessage]]:
        """Return a hello for each other coordinator every HELLO_MS, and otherwise nothing.

        Hellos are also due at once when the own `replica` has changed, or a new coordinator was heard.
        """
        self._now_ms = now_ms
        state = (int(replica), len(self.known))
        if now_ms < self._hello_at_ms and state == self._last_state:
            return []
        self._last_state = state
        self._hello_at_ms = now_ms - now_ms % HELLO_MS + HELLO_MS
        heard = tuple((name, hello.incarnation) for name, hello in sorted(self.known.items()))
        name, protocol = self.info.name, versions.PROTOCOL_VERSION
        hello = CoordinatorHello(name, self.incarnation, protocol, self.info, replica, self._given, heard)
        return [(other, hello) for other in self.addresses(wanted)]

    def next_ms(self) -> int:
        """Return when the next hello is due. A single coordinator sends none, and gets a time in the far future."""
        return self._hello_at_ms if len(self._given) > 1 or self.known else self._hello_at_ms + 10**12

    def addresses(self, wanted: Mapping[NodeId, CoordinatorInfo]) -> dict[NodeId, tuple[str, int]]:
        """Return the address and incarnation of every other coordinator. Incarnation 0: unknown."""
        configured = {info.name: info for info in self._given}
        names = sorted((configured.keys() | wanted.keys() | self.known.keys()) - {self.info.name})
        incarnations = {name: hello.incarnation for name, hello in self.known.items()}
        return {name: (self._address(name, configured, wanted), incarnations.get(name, 0)) for name in names}

    def _address(
        self, name: NodeId, configured: Mapping[NodeId, CoordinatorInfo], wanted: Mapping[NodeId, CoordinatorInfo]
    ) -> str:
        """Return the address at which to reach a coordinator: normally the one in its last hello.

        While a coordinator is silent, its known addresses are tried one after the other. No single source is reliable:
        the replicated address is outdated after a move, and the configured address may be older still.
        """
        hello = self.known.get(name)
        if hello is not None and self._now_ms - self._heard_ms[name] <= limits.NODE_DOWN_MS:
            return hello.info.address
        sources = (hello.info if hello is not None else None, wanted.get(name), configured.get(name))
        addresses = list(dict.fromkeys(info.address for info in sources if info is not None))
        return addresses[self._now_ms // TRY_ADDRESS_MS % len(addresses)]

    def log_missing_leader(self, now_ms: int, *, has_leader: bool, wanted: Mapping[NodeId, CoordinatorInfo]) -> None:
        """Log which coordinators are silent once there has been no leader for NO_LEADER_MS."""
        if has_leader or self._leader_seen_ms > now_ms or not self.addresses(wanted):
            self._leader_seen_ms = now_ms
            self._logged_lines.pop(self.info.name, None)
        elif now_ms - self._leader_seen_ms >= NO_LEADER_MS:
            active = self.active_incarnations(now_ms)
            silent = [name for name in self.addresses(wanted) if name not in active]
            no_quorum = "too few members still have their data, or their --group options differ"
            missing = f"no answer from {', '.join(silent)}" if silent else no_quorum
            has_formed = wanted or any(hello.replica for hello in self.known.values())
            advice = RECOVERY_ADVICE if has_formed else "a new group forms once all its members run"
            self._log(self.info.name, f"no coordinator leads the group: {missing}; {advice}")

    def active(self, now_ms: int) -> list[CoordinatorHello]:
        """Return the last hello of each other coordinator that is up."""
        return [hello for name, hello in self.known.items() if now_ms - self._heard_ms[name] <= limits.NODE_DOWN_MS]

    def active_incarnations(self, now_ms: int) -> dict[NodeId, int]:
        """Return the incarnations of the coordinators that are up, including this one."""
        recent = {hello.name: hello.incarnation for hello in self.active(now_ms)}
        return recent | {self.info.name: self.incarnation}

    def rows(
        self,
        membership: Membership,
        wanted: Mapping[NodeId, CoordinatorInfo],
        progress: Mapping[ReplicaId, int],
        *,
        leading: bool,
        now_ms: int,
    ) -> list[CoordinatorRow]:
        """Return the rows of `zkv coordinators`: current members, and those to be added."""
        active = self.active_incarnations(now_ms)
        roles = dict.fromkeys(membership.voters, "voter") | dict.fromkeys(membership.learners, "learner")
        rows = [self._row(member, role, wanted, progress, active) for member, role in roles.items()]
        for row in rows:
            if leading and row["name"] == self.info.name:
                row["role"] = "leader"
        placed = {row["name"] for row in rows}
        for name in sorted(set(wanted) - placed):
            state = "up" if name in active else "silent"
            address = wanted[name].address
            rows.append(
                {"name": name, "address": address, "role": "awaited", "replica": 0, "match": None, "state": state}
            )
        return rows

    def drain_events(self) -> list[str]:
        """Remove and return the latest log line about each coordinator, unless it equals the one returned before."""
        if not self._log_lines:
            return []
        lines = [line for name, line in self._log_lines.items() if self._logged_lines.get(name) != line]
        self._logged_lines |= self._log_lines
        self._log_lines = {}
        return lines

    def _log(self, name: NodeId, line: str) -> None:
        if len(self._log_lines) < TOLD_MAX:
            self._log_lines[name] = warning(line)

    def _row(
        self,
        member: Member,
        role: str,
        wanted: Mapping[NodeId, CoordinatorInfo],
        progress: Mapping[ReplicaId, int],
        active: Mapping[NodeId, int],
    ) -> CoordinatorRow:
        hello = self.known.get(member.node)
        info = wanted.get(member.node) or (hello.info if hello is not None else None)
        state = "up" if active.get(member.node) == member.incarnation else "silent"
        if member.node in active and state != "up":
            state = "lost"
        if member.node not in wanted:
            state = "leaving"
        match = progress.get(member.replica)
        address = info.address if info is not None else ""
        row: CoordinatorRow = {"name": member.node, "address": address, "role": role, "replica": member.replica}
        return row | {"match": match, "state": state}
