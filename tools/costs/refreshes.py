"""The loads of a copy's refresh that finds no change."""

import zkv
from tools.costs.loads import Load, gather_leaders
from zkv.client.runners import run_async
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.formats import apps, tenants
from zkv.core.formats.documents import DOCUMENTS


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

    return {"an empty refresh": refresh, "another's put and a refresh": after_other_tenant}
