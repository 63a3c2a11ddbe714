"""The loads of copies: a refresh that finds no change, and a query that a copy answers."""

from contextlib import nullcontext
from functools import partial

import zkv
from tools.application.pages import data
from tools.costs.loads import Load, gather_leaders
from zkv.client.documents.blocking import application_store
from zkv.client.per_loop import PerLoop
from zkv.client.runners import run_async
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS
from zkv.documents.store.copies.pool import Copies, Pool


def use_pool(client: zkv.AsyncClient, bytes_max: int) -> None:
    """Give the client's later handles a pool that loads at once, so that no count has a part of a load."""
    copies = Copies(Pool(bytes_max, nullcontext(), is_eager=True), None, 1)
    client._documents = PerLoop(partial(application_store, copies=copies))


def _collection(tenant: int) -> bytes:
    return tenants.data_prefix(apps.partition("desk", 0), f"{tenant:016x}") + b"%016x" % 0


async def refresh_loads(client: zkv.AsyncClient) -> dict[str, Load]:
    """Return the loads. They come last, because their shard then keeps its changes, which adds to each write."""
    follower = Follower(keep_s=300, kinds=b"cd", timeout_s=1)
    await gather_leaders(client)
    await run_async(client.ask, follower.follow([_collection(0)]))

    async def refresh(_: int) -> None:
        assert not await run_async(client.ask, follower.refresh())
        assert follower.is_current

    async def after_other_tenant(number: int) -> None:
        await client.put(_collection(1) + b"/d%d" % number, b"", table=DOCUMENTS)
        await refresh(number)

    use_pool(client, 1 << 24)
    invoices = client.app("copied").collection("invoices", data.Invoice, indexes=[zkv.Index(data.INDEX)])
    await invoices.insert_many(data.invoices(400))
    return {
        "an empty refresh": refresh,
        "another's put and a refresh": after_other_tenant,
        "a list of 50 from a copy": lambda _: invoices.find({"account": 1}, sort=data.NEWEST, limit=50).to_list(),
    }
