"""Hibernation: an idle Raft group sends no heartbeats (like TiKV's hibernated regions).

A leader offers hibernation in its heartbeats after `Timing.hibernate_after_ms` without requests. After a shorter burst
of requests it waits only as long as the burst has lasted, so a request every few seconds does not keep the Raft group
awake. Every peer must have all entries by then. A follower accepts if all its entries are on disk and applied. It must
also know how fresh its state is: if the other replicas fail, it serves stale reads alone. An accepting follower says so
in its reply and stops its election timer. Once every member has accepted the same offer, the leader hibernates too. It
never does while a member is down or a learner.

Any request or message wakes the leader. It then sends a heartbeat at once, which wakes its followers. It has no lease
at that time, so the first read waits for a round (rule 8). Any message wakes a follower, except another offer to
hibernate. The node also wakes a follower as soon as the node of its leader is silent: nodes with hibernating shards
send one keepalive for all their shards.

A hibernating follower refuses votes only until an election timeout after its last contact with the leader (rule 9). It
gives no staleness bound (rule 19).
"""

_HOLD_MS = 3_000


class Hibernation:
    """The leader's side of hibernation.

    With `offered`, its heartbeats offer hibernation. With `active`, all members have accepted, and it sends none.
    """

    __slots__ = (
        "_after_ms",
        "_burst_began_ms",
        "_held_until_ms",
        "active",
        "first_round",
        "last_request_ms",
        "offered",
    )

    def __init__(self, now_ms: int, after_ms: int) -> None:
        self._after_ms = after_ms  # 0: the Raft group never hibernates
        self._burst_began_ms = now_ms - after_ms  # a pause of `after_ms` ends a burst; an election counts as a long one
        self._held_until_ms = 0
        self.last_request_ms = now_ms  # time of the last request
        self.offered = False
        self.first_round = 0  # of this offer: a peer that accepted in this round or later has not been woken since
        self.active = False

    def is_due(self, now_ms: int) -> bool:
        """Whether the leader may offer hibernation: it is enabled and not held, and requests have paused.

        The pause must exceed the length of the last burst of requests or `after_ms`, whichever is shorter.
        """
        if not self._after_ms or now_ms < self._held_until_ms:
            return False
        return now_ms - self.last_request_ms > min(self.last_request_ms - self._burst_began_ms, self._after_ms)

    def hold(self, now_ms: int) -> None:
        """Allow no offer to hibernate for _HOLD_MS, in which the coordinator repeats its order to change members.

        A leader that has just woken has no recent replies of its voters, so it refuses the first attempt.
        """
        self._held_until_ms = now_ms + _HOLD_MS

    def begin(self, next_round: int) -> None:
        """Offer hibernation in the heartbeats from this round on."""
        if not self.offered:
            self.offered = True
            self.first_round = next_round

    def end(self, now_ms: int) -> bool:
        """Note a request, which ends hibernation or its offer. Return whether the Raft group was hibernating."""
        was_active = self.active
        if self.offered:
            self.active = self.offered = False
            if now_ms - self.last_request_ms > self._after_ms:
                self._burst_began_ms = now_ms
        self.last_request_ms = now_ms
        return was_active
