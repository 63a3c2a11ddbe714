"""Workers that claim jobs at the same time, with filters that differ only in the present time."""

import asyncio
from contextlib import suppress
from typing import Final

from zkv.client.documents.blocking import environment
from zkv.lab.loads.driver import Unanswered
from zkv.lab.loads.load import expect
from zkv.lab.loads.mongo_load import MongoLoad

_JOBS: Final = 3
_USES: Final = 2  # of each job, which so still matches after its first claim


async def claim_together(load: MongoLoad, collection: str) -> None:
    """Insert jobs, let several workers claim them, and delete them. Raises WrongReply, Unanswered or Refused.

    No claim may be given twice. If all workers get one, these must be the first claims in the order of the sort.
    """
    name, now_ms = load.unique(), environment().now_ms
    jobs = [{"_id": f"{name}-{rank}", "of": name, "rank": rank, "due": now_ms, "uses": 0} for rank in range(_JOBS)]
    await load.write({"insert": collection, "documents": jobs})
    claims: list[tuple[int, int]] = []

    async def claim(late_ms: int) -> None:
        query = {"of": name, "due": {"$lte": now_ms + late_ms}, "uses": {"$lt": _USES}}
        command = {"findAndModify": collection, "query": query, "sort": {"rank": 1}, "update": {"$inc": {"uses": 1}}}
        with suppress(Unanswered):
            if job := (await load.rng.choice((load.write, load.command))(command))["value"]:
                expect(late_ms >= 0, True, f"whether the claimed job {job} was due")
                claims.append((job["rank"], job["uses"]))

    workers = load.rng.randint(_JOBS, _JOBS * _USES)
    for error in await asyncio.gather(*map(claim, range(-1, workers)), return_exceptions=True):
        if error is not None:
            raise error
    wanted = [divmod(place, _USES) for place in range(workers)] if len(claims) == workers else sorted(set(claims))
    expect(sorted(claims), wanted, f"the claims of the jobs {name}")
    await load.command({"delete": collection, "deletes": [{"q": {"of": name}, "limit": 0}]})
