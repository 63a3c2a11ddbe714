"""An invoicing service in which each customer is a tenant of zkv. See docs/guides/tenants.md."""

import json
from collections.abc import AsyncIterator
from hashlib import sha256
from typing import Annotated
from uuid import UUID

from fastapi import APIRouter, Depends, FastAPI, Header, HTTPException, Query, Request
from fastapi.encoders import jsonable_encoder
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel, Field, PositiveInt
from starlette.datastructures import Headers
from starlette.types import Scope

import zkv

TENANT_NAME = r"^[a-z0-9-]{1,40}$"
IDLE_S = 25.0  # then a live list ends its response, and the browser reconnects


class Signup(BaseModel):
    tenant: str = Field(pattern=TENANT_NAME)
    email: str
    api_key: str = Field(min_length=20)  # random, and chosen by the caller


class User(BaseModel):
    email: str
    key_hash: str


class Draft(BaseModel):
    customer: str
    cents: PositiveInt = Field(le=10**12)


class Invoice(BaseModel):
    id: UUID
    number: int
    customer: str
    cents: int
    is_paid: bool = False


class Mail(BaseModel):
    number: int
    text: str


class Standing(BaseModel):
    customer: str
    invoices: int
    billed_cents: int
    open_cents: int
    share: float  # of all that the tenant has billed


app = zkv.AsyncApp("invoicing")
users = app.collection("users", User, per_tenant=True, indexes=[zkv.Index("key_hash", unique=True)])
invoices = app.collection("invoices", Invoice, per_tenant=True, indexes=[zkv.Index("number", unique=True)])
sent_mails = app.collection("sent_mails", Mail, per_tenant=True)


def tenant_of(scope: Scope) -> str | None:
    return Headers(scope=scope).get("x-tenant")


api = FastAPI(title="Invoicing")
api.add_middleware(zkv.ASGITenants, of=app, find=tenant_of)


def hashed(api_key: str) -> str:
    return sha256(api_key.encode()).hexdigest()


async def require_user(x_tenant: Annotated[str, Header(pattern=TENANT_NAME)], x_key: Annotated[str, Header()]) -> None:
    """Refuse a caller who is no user of the tenant. The query needs no filter for the tenant."""
    if await users.find_one({"key_hash": hashed(x_key)}) is None:
        raise HTTPException(401, "unknown tenant or key")


for_users = APIRouter(dependencies=[Depends(require_user)])


@api.exception_handler(zkv.NoSuchTenant)
async def refuse_unknown_tenant(request: Request, error: zkv.NoSuchTenant) -> JSONResponse:
    return JSONResponse({"detail": "unknown tenant or key"}, 401)


@api.exception_handler(zkv.Conflict)
@api.exception_handler(zkv.NotServing)
@api.exception_handler(zkv.Overloaded)
@api.exception_handler(zkv.Timeout)
@api.exception_handler(zkv.Unavailable)
async def ask_to_repeat(request: Request, error: zkv.ZkvError) -> JSONResponse:
    return JSONResponse({"detail": "try again", "effect": error.effect}, 503, {"Retry-After": "1"})


@api.post("/signup")
async def sign_up(signup: Signup) -> None:
    """Create a tenant with its first user. A repeated request finds its own key, and changes nothing."""
    user = User(email=signup.email, key_hash=hashed(signup.api_key))

    async def create(txn: zkv.AsyncTransaction) -> None:
        is_new = await app.tenants.within(txn).create(signup.tenant)
        with app.tenant(signup.tenant):
            if is_new:
                await users.within(txn).insert_one(user)
            elif await users.within(txn).find_one({"key_hash": user.key_hash}) is None:
                raise HTTPException(409, "the name is taken")

    await app.transact(create)


@for_users.put("/invoices/{invoice_id}")
async def issue_invoice(invoice_id: UUID, draft: Draft) -> Invoice:
    """Issue an invoice with the tenant's next number. A repeated request returns the first invoice."""

    async def issue(txn: zkv.AsyncTransaction) -> Invoice:
        if earlier := await invoices.within(txn).find_one({"id": invoice_id}):
            return earlier

        last = await invoices.within(txn).find_one(sort=[("number", -1)])
        number = last.number + 1 if last else 1
        invoice = Invoice(id=invoice_id, number=number, customer=draft.customer, cents=draft.cents)

        await invoices.within(txn).insert_one(invoice)
        await send_invoice.within(txn).enqueue(invoice)
        open_cents.within(txn).invalidate()
        return invoice

    return await app.transact(issue)


@for_users.put("/invoices/{invoice_id}/payment")
async def record_payment(invoice_id: UUID) -> None:
    async def pay(txn: zkv.AsyncTransaction) -> None:
        result = await invoices.within(txn).update_one({"id": invoice_id}, {"$set": {"is_paid": True}})
        if result.matched_count == 0:
            raise HTTPException(404, "no such invoice")
        open_cents.within(txn).invalidate()

    await app.transact(pay)


@for_users.get("/invoices/{invoice_id}")
async def show_invoice(invoice_id: UUID) -> Invoice:
    invoice = await invoices.find_one({"id": invoice_id})
    if invoice is None:
        raise HTTPException(404, "no such invoice")
    return invoice


@for_users.get("/live")
async def show_live_list(last_event_id: Annotated[str | None, Header()] = None) -> StreamingResponse:
    """Send all invoices and then each change, or only the changes after the last event of an earlier response."""

    def event(name: str, data: object, token: str) -> str:
        return f"event: {name}\ndata: {json.dumps(jsonable_encoder(data))}\nid: {token}\n\n"

    async def events() -> AsyncIterator[str]:
        try:
            async with await invoices.watch(after=last_event_id or None, timeout_s=IDLE_S) as watcher:
                if not last_event_id:
                    yield event("list", await invoices.find().to_list(), watcher.token)
                async for change in watcher:
                    yield event(change.operation, change.document or {"id": change.id}, change.token)
                yield event("idle", None, watcher.token)
        except zkv.CodecError, zkv.HistoryGone, zkv.InvalidWatchToken, zkv.NoSuchTenant:
            yield event("reset", None, "")  # without an id, the next request gets the list

    return StreamingResponse(events(), media_type="text/event-stream")


@for_users.get("/total")
async def show_total() -> int:
    return await open_cents()


@for_users.get("/report")
async def open_cents_by_customer() -> dict[str, int]:
    """Report what each customer of the tenant owes."""
    sums = await invoices.raw.aggregate(
        [{"$match": {"is_paid": False}}, {"$group": {"_id": "$customer", "cents": {"$sum": "$cents"}}}]
    )
    return {row["_id"]: row["cents"] async for row in sums}


@for_users.get("/dashboard")
async def show_dashboard(top: Annotated[int, Query(ge=1, le=100)] = 10) -> list[Standing]:
    """Show the tenant's largest customers. What the caller sends is a value of the query, and never its text."""
    query = t"""
        SELECT customer, count(*) AS invoices, sum(cents) AS billed_cents,
            coalesce(sum(cents) FILTER (NOT is_paid), 0) AS open_cents,
            sum(cents) / sum(sum(cents)) OVER () AS share
        FROM invoices GROUP BY customer ORDER BY billed_cents DESC, customer LIMIT {top}
    """
    return await app.sql(query, into=Standing).to_list()


api.include_router(for_users)


@app.memoize(ttl_s=3600, per_tenant=True)
async def open_cents() -> int:
    return sum((await open_cents_by_customer()).values())


@app.task(per_tenant=True)
async def send_invoice(txn: zkv.AsyncTransaction, invoice: Invoice) -> None:
    """Print the mail at least once, and record it exactly once."""
    text = f"Invoice {invoice.number} of {zkv.current_job().tenant}: {invoice.cents / 100:.2f} EUR"
    print(f"To {invoice.customer}: {text}", flush=True)
    await sent_mails.within(txn).insert_one(Mail(number=invoice.number, text=text))
