"""The pages on each store. Both have the same indexes, and return the same models.

A page is a coroutine, so that it is written once. With a blocking library it never waits, and needs no event loop.
Only blocking libraries write.
"""

from importlib import import_module
from typing import Any, Final
from uuid import UUID

from pydantic import BaseModel

import zkv
from tools.application.driver import result_of
from tools.application.helpdesk.data import Filter, Reply, Rows, Ticket

APP: Final = "desk"
NEWEST: Final = [("opened", -1)]
_INDEXES: Final[list[Any]] = [
    [("state", 1), *NEWEST],
    [("agent", 1), ("state", 1), *NEWEST],
    [("tags", 1)],
    [("subject", "text")],
]
_BY_STATE: Final = [{"$group": {"_id": "$state", "n": {"$sum": 1}}}]
_TABLES: Final = """
    CREATE TABLE ticket (
        tenant text, id uuid PRIMARY KEY, subject text, state text, agent int, tags text[], opened timestamptz,
        replies int, words tsvector GENERATED ALWAYS AS (to_tsvector('english', subject)) STORED);
    CREATE TABLE reply (tenant text, id uuid PRIMARY KEY, ticket uuid, text text, at timestamptz)"""
_SQL_INDEXES: Final = """
    CREATE INDEX ON ticket (tenant, state, opened DESC);
    CREATE INDEX ON ticket (tenant, agent, state, opened DESC);
    CREATE INDEX ON ticket USING gin (words);
    CREATE INDEX ON ticket USING gin (tags);
    CREATE INDEX ON reply (ticket, at)"""


class Zkv:
    """The pages of the current tenant, with an `App` or an `AsyncApp`."""

    def __init__(self, app: Any) -> None:
        self.app = app
        self._tickets = app.collection("tickets", Ticket, per_tenant=True, indexes=[*map(zkv.Index, _INDEXES)])
        of_ticket = zkv.Index([("ticket", 1), ("at", 1)])
        self._replies = app.collection("replies", Reply, per_tenant=True, indexes=[of_ticket])

    def fill(self, rows: Rows) -> None:
        """Create the tenants with their rows."""
        for tenant, (tickets, replies) in rows.items():
            self.app.tenants.create(tenant)
            with self.app.tenant(tenant):
                self._tickets.insert_many(tickets)
                if replies:
                    self._replies.insert_many(replies)

    async def inbox(self, _: None) -> object:
        """Return the newest 50 open tickets, and the number of all."""
        return await self._list({"state": "open"}, NEWEST, 50), await self._count({"state": "open"})

    async def ticket(self, key: UUID) -> object:
        """Return a ticket and its replies."""
        ticket = await result_of(self._tickets.find_one({"id": key}))
        return ticket, await result_of(self._replies.find({"ticket": key}, sort=[("at", 1)]).to_list())

    async def mine(self, agent: int) -> object:
        """Return the newest 20 open tickets of an agent."""
        return await self._list({"agent": agent, "state": "open"}, NEWEST, 20)

    async def filter(self, chosen: Filter) -> object:
        """Return the first 25 tickets that match, and the number of all."""
        of_agent = {} if chosen.agent is None else {"agent": chosen.agent}
        spec = {"state": {"$in": chosen.states}, "tags": chosen.tag, **of_agent}
        return await self._list(spec, [*{chosen.order: -1, "opened": -1}.items()], 25), await self._count(spec)

    async def board(self, _: None) -> object:
        """Count the tickets in each state."""
        cursor = await result_of(self._tickets.raw.aggregate(_BY_STATE))
        return {row["_id"]: row["n"] for row in await result_of(cursor.to_list())}

    async def search(self, words: str) -> object:
        """Read the best 20 matches. The stores rank differently, so only their number is returned."""
        return len((await result_of(self._tickets.search(words).page(20))).items)

    async def reply(self, reply: Reply) -> None:
        """Add a reply and count it, in one transaction."""

        def save(txn: zkv.Transaction) -> None:
            self._replies.within(txn).insert_one(reply)
            self._tickets.within(txn).update_one({"id": reply.ticket}, {"$inc": {"replies": 1}})

        self.app.transact(save)

    async def open(self, ticket: Ticket) -> None:
        """Add a ticket."""
        self._tickets.insert_one(ticket)

    async def close(self, key: UUID) -> None:
        """Change the state of a ticket."""
        self._tickets.update_one({"id": key}, {"$set": {"state": "closed"}})

    async def _list(self, spec: object, sort: object, limit: int) -> object:
        return await result_of(self._tickets.find(spec, sort=sort, limit=limit).to_list())

    async def _count(self, spec: object) -> object:
        return await result_of(self._tickets.count_documents(spec))


def fill_postgres(connection: Any, rows: Rows) -> None:
    """Create two tables for all tenants."""
    connection.execute(_TABLES)
    for place, table in enumerate(("ticket", "reply")):
        with connection.cursor().copy(f"COPY {table} FROM STDIN") as copy:
            for tenant, one in ((tenant, one) for tenant, both in rows.items() for one in both[place]):
                copy.write_row([tenant, *one.model_dump(mode="json").values()])
    connection.execute(_SQL_INDEXES)
    connection.execute("VACUUM ANALYZE")


class Postgres:
    """The pages of one tenant, with a connection of psycopg."""

    def __init__(self, connection: Any, tenant: str) -> None:
        self._connection, self._tenant = connection, tenant

    async def inbox(self, _: None) -> object:
        """See `Zkv.inbox`."""
        tickets = await self._models(Ticket, "state = 'open' ORDER BY opened DESC LIMIT 50")
        return tickets, await self._count("state = 'open'")

    async def ticket(self, key: UUID) -> object:
        """See `Zkv.ticket`."""
        (ticket,) = await self._models(Ticket, "id = %s", key)
        return ticket, await self._models(Reply, "ticket = %s ORDER BY at", key)

    async def mine(self, agent: int) -> object:
        """See `Zkv.mine`."""
        return await self._models(Ticket, "agent = %s AND state = 'open' ORDER BY opened DESC LIMIT 20", agent)

    async def filter(self, chosen: Filter) -> object:
        """See `Zkv.filter`."""
        agents = [] if chosen.agent is None else [chosen.agent]
        where = "state = ANY(%s) AND tags @> %s::text[]" + " AND agent = %s" * len(agents)
        values = chosen.states, [chosen.tag], *agents
        tickets = await self._models(Ticket, f"{where} ORDER BY {chosen.order} DESC, opened DESC LIMIT 25", *values)
        return tickets, await self._count(where, *values)

    async def board(self, _: None) -> object:
        """See `Zkv.board`."""
        return dict(await self._rows("SELECT state, count(*) FROM ticket WHERE tenant = %s GROUP BY 1"))

    async def search(self, words: str) -> object:
        """See `Zkv.search`."""
        query, parsed = words.replace(" ", " & ") + ":*", "to_tsquery('english', %s)"
        rest = f"words @@ {parsed} ORDER BY ts_rank(words, {parsed}) DESC LIMIT 20"
        return len(await self._models(Ticket, rest, query, query))

    async def reply(self, reply: Reply) -> None:
        """See `Zkv.reply`."""
        with self._connection.transaction():
            self._insert("reply", reply.model_dump())
            self._connection.execute("UPDATE ticket SET replies = replies + 1 WHERE id = %s", [reply.ticket])

    async def open(self, ticket: Ticket) -> None:
        """See `Zkv.open`."""
        self._insert("ticket", ticket.model_dump(mode="json"))

    async def close(self, key: UUID) -> None:
        """See `Zkv.close`."""
        self._connection.execute("UPDATE ticket SET state = 'closed' WHERE id = %s", [key])

    def _insert(self, table: str, row: dict[str, Any]) -> None:
        self._connection.execute(f"INSERT INTO {table} VALUES (%s{', %s' * len(row)})", [self._tenant, *row.values()])

    async def _models(self, model: type[BaseModel], rest: str, *values: object) -> Any:
        query = f"SELECT {', '.join(model.model_fields)} FROM {model.__name__} WHERE tenant = %s AND {rest}"
        return await self._rows(query, *values, row_factory=import_module("psycopg.rows").class_row(model))

    async def _count(self, where: str, *values: object) -> object:
        return (await self._rows(f"SELECT count(*) FROM ticket WHERE tenant = %s AND {where}", *values))[0][0]

    async def _rows(self, query: str, *values: object, **options: object) -> Any:
        cursor = await result_of(self._connection.cursor(**options).execute(query, [self._tenant, *values]))
        return await result_of(cursor.fetchall())
