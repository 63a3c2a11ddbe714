"""The models of a helpdesk, its first rows and the requests of its users. A seed decides them all."""

import enum
import itertools
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any, Final, NamedTuple
from uuid import UUID

from pydantic import BaseModel

PROCESSES: Final = 4
AGENTS: Final = 6
READS: Final = {"inbox": 24, "ticket": 30, "mine": 12, "filter": 10, "board": 7, "search": 7}  # percent of requests
SHARES: Final = READS | {"reply": 6, "open": 2, "close": 2}
_SIZES: Final = [8_000, 2_000, 1_000] + [158] * 57  # the tickets of each tenant
_START: Final = datetime(2026, 1, 1, tzinfo=UTC)
_SYLLABLES: Final = ("bdfgklmnprt", ("al", "or", "um", "ib"), ("ak", "op", "ux", "id", "om"))
_WORDS: Final = ["".join(parts) for parts in itertools.product(*_SYLLABLES)]


class State(enum.StrEnum):
    """Where the work on a ticket stands."""

    OPEN = "open"
    WAITING = "waiting"
    CLOSED = "closed"


class Ticket(BaseModel):
    """A customer's question, with the number of its replies."""

    id: UUID
    subject: str
    state: State
    agent: int
    tags: list[str]
    opened: datetime
    replies: int = 0


class Reply(BaseModel):
    """A message in a ticket."""

    id: UUID
    ticket: UUID
    text: str
    at: datetime


class Filter(NamedTuple):
    """What a user has chosen in a list of tickets. No index fits all of it."""

    states: list[str]
    tag: str
    agent: int | None
    order: str


class Request(NamedTuple):
    """A page or a write, with the number of the web process that serves it."""

    process: int
    tenant: str
    page: str
    argument: Any


Rows = dict[str, tuple[list[Ticket], list[Reply]]]  # by tenant


class Draws(Random):
    """Draws the rows. Each is one second newer than the last."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self._clock = (_START + timedelta(seconds=number) for number in itertools.count())

    def skewed[T](self, items: Sequence[T]) -> T:
        """Return one of the items: the n-th with a chance of about 1/n."""
        return items[int((len(items) + 1) ** self.random()) - 1]

    def words(self, count: int) -> str:
        """Return a text."""
        return " ".join(self.skewed(_WORDS) for _ in range(count))

    def ticket(self, state: State | None = None) -> Ticket:
        """Return a ticket. Without a `state`, it is open with a chance of 0.4."""
        state = state or self.choices([*State], [4, 1, 5])[0]
        key, subject, agent, tags = self._id(), self.words(6), self.randrange(AGENTS), self.words(2).split()
        return Ticket(id=key, subject=subject, state=state, agent=agent, tags=tags, opened=next(self._clock))

    def reply(self, ticket: UUID) -> Reply:
        """Return a reply to this ticket."""
        return Reply(id=self._id(), ticket=ticket, text=self.words(30), at=next(self._clock))

    def filter(self) -> Filter:
        """Return a user's choices."""
        states, tag = self.choice([["open"], ["open", "waiting"], ["closed"]]), self.words(1)
        return Filter(states, tag, self.choice([None, self.randrange(AGENTS)]), self.choice(["opened", "replies"]))

    def _id(self) -> UUID:
        return UUID(int=self.getrandbits(128), version=4)


def world(seed: int, count: int, shrink: int) -> tuple[Rows, list[Request]]:
    """Return the first rows, and `count` requests. Large tenants and new tickets get the most."""
    draws, rows, newest, requests = Draws(seed), Rows(), dict[str, list[UUID]](), []
    for number, size in enumerate(_SIZES):
        tenant, tickets = f"t{number}", [draws.ticket() for _ in range(size // shrink)]
        newest[tenant] = [one.id for one in tickets[:-51:-1]]
        rows[tenant] = tickets, [draws.reply(one) for one in newest[tenant] for _ in range(draws.randrange(6))]
    for page in draws.choices([*SHARES], [*SHARES.values()], k=count):
        tenant = draws.skewed([*rows])
        recent = draws.skewed(newest[tenant])
        arguments: dict[str, Any] = {"ticket": recent, "close": recent, "mine": draws.randrange(AGENTS)}
        arguments |= {"search": draws.words(2), "reply": draws.reply(recent), "open": draws.ticket(State.OPEN)}
        argument = draws.filter() if page == "filter" else arguments.get(page)
        if page == "open":
            newest[tenant].insert(0, arguments["open"].id)
        requests.append(Request(draws.randrange(PROCESSES), tenant, page, argument))
    return rows, requests
