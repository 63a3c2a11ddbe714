"""Runs several operations of a store on one event loop."""

import asyncio
from functools import partial
from typing import Any

from tests.documents.store.shop import Shop
from zkv.client.documents.async_metering import run_metered
from zkv.documents.errors import DocumentError
from zkv.errors import ZkvError


def together(shop: Shop, calls: list[Any], checks: dict[int, Any] | None = None) -> list[Any]:
    """Run operations at once. Returns the document of each, the code of its DocumentError, or its error's type."""

    async def ask(check, request):
        check()
        turn = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_soon(turn.set_result, None)
        await turn
        answer = shop.memory.ask(request)
        check()
        return answer

    async def one(place, steps):
        check = (checks or {}).get(place, bool)
        try:
            return (await run_metered(steps, partial(ask, check), check, has_time_limit=check is not bool))["value"]
        except ZkvError as error:
            return error.code if isinstance(error, DocumentError) else type(error)

    async def run():
        return await asyncio.gather(*map(one, range(len(calls)), calls))

    return asyncio.run(run())
