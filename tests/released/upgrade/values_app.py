"""An app whose values need notes, for programs of two releases. It evaluates each line of its input."""

import asyncio
import os
import sys
from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

from pydantic import BaseModel

import zkv
from zkv.testing import run_jobs  # noqa: F401

EVE, ID = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Madrid")), UUID(int=7)


class Patch(BaseModel):
    name: str | None = None
    phone: str | None = None


app = zkv.App("values", timeout_s=60)
patches, times = app.queue("patches", codec=Patch), app.client.table("default", codec=datetime)


@app.task(name="describe")
def describe(at: datetime, detail: Any = None) -> str:
    return f"{at.tzinfo} {type(detail).__name__}"


@app.task(name="give")
def give() -> datetime:
    return EVE


@app.task(name="charge", per_tenant=True)
def charge() -> str:
    return zkv.current_job().id


def in_tenant(expression: str) -> object:
    app.tenants.create("values")
    with app.tenant("values"):
        return eval(expression)


@app.memoize(ttl_s=3_600)
def opening(stage: int) -> tuple[datetime, str]:
    return EVE, zkv.__version__


@app.memoize(ttl_s=3_600)
def quote(amount: Decimal) -> str:
    return uuid4().hex


def fields_of_next_patch() -> list[str]:
    job = patches.claim(timeout_s=60)
    try:
        fields = sorted(job.value.model_fields_set)
    except zkv.CodecError:
        job.release()
        raise
    job.ack()
    return fields


def put_at_first_call(key: str) -> None:
    """A write in an asyncio transaction cannot wait for the shard map."""

    async def put() -> None:
        client = zkv.AsyncLazyClient(os.environ["ZKV_ADDRESS"], timeout_s=60)
        async with client.transaction() as txn:
            client.table("default", codec=datetime).within(txn).put(key, EVE)
        await client.close()

    asyncio.run(put())


def main() -> None:
    for line in sys.stdin:
        try:
            answer = str(eval(line))
        except zkv.ZkvError as error:
            answer = f"{type(error).__name__} {error}"
        sys.stdout.write(answer + "\n")
        sys.stdout.flush()
