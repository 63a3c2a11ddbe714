"""Decides which tenants get the idle slots of a worker in one queue. The app's shared jobs count as the tenant "".

Each slot goes to the waiting tenant that holds the fewest, and among equals to the one that has used the least time.
A tenant is *quick* while its jobs end within QUICK_MS. Quick tenants pool their slots and use them in turns, so that
their claims share batches. While all tenants are quick, the queue is *calm*, and only the turns are left.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.queue_source import Offer
from zkv.core.formats.tasks import tenant_in

QUICK_MS: Final = 200
_DOUBTS: Final = 64  # after a slow job, so that a tenant with jobs of both kinds is not quick


@dataclass(slots=True)
class _Account:
    """A tenant that waits or holds a slot. It is quick after `doubts` further quick jobs."""

    used_ms: float
    doubts: int = 1


class Division[S]:
    """The `slots` of the tenants, by their sources. It `is_uneven` if a tenant gets one although it holds one."""

    def __init__(self) -> None:
        self.slots: dict[S, Counter[str]] = {}
        self.is_uneven = False

    def give(self, source: S, tenant: str, slots: int) -> None:
        """Add slots to those of a tenant."""
        if slots:
            self.slots.setdefault(source, Counter())[tenant] += slots


class TenantShares:
    """Counts only the slots of this worker, so workers need not agree on anything."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._running: dict[int, TaskJob] = {}  # by their identities, the oldest first
        self._accounts: dict[str, _Account] = {}  # empty while the queue is calm
        self._fair_ms = 0.0  # the time that a tenant would have used at an even share; a new one begins there
        self._has_ended_any = self._is_calm = False

    def started(self, jobs: Sequence[TaskJob]) -> None:
        """Note that these jobs hold slots."""
        self._running.update(zip(map(id, jobs), jobs, strict=True))

    def ended(self, job: TaskJob) -> None:
        """Note that a job has freed its slot."""
        del self._running[id(job)]
        held_ms = self._now_ms() - job.claim_answered_ms
        if held_ms < QUICK_MS and self._is_calm:
            return
        account = self._account_of(job)
        account.doubts = max(account.doubts - 1, 0) if held_ms < QUICK_MS else _DOUBTS
        account.used_ms += max(held_ms, 1)
        self._fair_ms += max(held_ms, 1) / len(self._accounts)
        self._has_ended_any, self._is_calm = True, False

    def is_calm(self) -> bool:
        """Whether jobs have ended, and no tenant with slow jobs waits or holds a slot."""
        slow_ms = self._now_ms() - QUICK_MS
        for job in self._running.values():
            if job.claim_answered_ms > slow_ms:
                break
            self._account_of(job).doubts = _DOUBTS
        self._is_calm = self._has_ended_any and not any(one.doubts > 1 for one in self._accounts.values())
        if self._is_calm:
            self._accounts.clear()
        return self._is_calm

    def divide[S](self, offers: Mapping[S, Mapping[str, Offer]], slots: int) -> Division[S]:
        """Divide idle slots among the tenants of some sources, which are in the order of their turns.

        A tenant with unread jobs gets its whole share, so that no slow job takes a slot while they are read.
        """
        holds = Counter([tenant_in(job.record.id) for job in self._running.values()])
        waiting = [(source, tenant, offer) for source, some in offers.items() for tenant, offer in some.items()]
        known = self._accounts
        self._accounts = accounts = {
            tenant: known.get(tenant) or _Account(self._fair_ms) for tenant in (*holds, *[one[1] for one in waiting])
        }
        line = [(holds.get(one[1], 0), accounts[one[1]].used_ms, place) for place, one in enumerate(waiting)]
        heapq.heapify(line)
        division, pooled = Division[S](), 0
        for _ in range(slots):
            if not line:
                break
            held, used_ms, place = heapq.heappop(line)
            source, tenant, offer = waiting[place]
            division.is_uneven |= held > 0
            if accounts[tenant].doubts:
                division.give(source, tenant, 1)
            else:
                pooled += 1
            if offer.has_more or held + 1 - holds[tenant] < offer.jobs:
                heapq.heappush(line, (held + 1, used_ms, place))
        self._give_in_turns(offers, pooled, division)
        return division

    def _give_in_turns[S](self, offers: Mapping[S, Mapping[str, Offer]], slots: int, division: Division[S]) -> None:
        """Give the pool to the first quick tenants. The first one with unread jobs gets what is left."""
        accounts, unread = self._accounts, list[tuple[S, str]]()
        for source, some in offers.items():
            if not slots:
                return
            quick = sorted([one for one in some if not accounts[one].doubts], key=lambda one: accounts[one].used_ms)
            if quick and not any(some[tenant].jobs for tenant in quick):
                division.give(source, quick[0], slots)
                return
            for tenant in quick:
                division.give(source, tenant, given := min(some[tenant].jobs, slots))
                slots -= given
            unread += [(source, tenant) for tenant in quick if some[tenant].has_more]
        if unread:
            division.give(*unread[0], slots)

    def _account_of(self, job: TaskJob) -> _Account:
        return self._accounts.setdefault(tenant_in(job.record.id), _Account(self._fair_ms))
