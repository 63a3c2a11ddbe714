"""A shop that keeps its products, orders, cached pages and jobs in zkv. See docs/guides/shop.md."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from html import escape
from uuid import UUID

from bson.binary import STANDARD
from bson.codec_options import CodecOptions
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import HTMLResponse, JSONResponse
from pydantic import BaseModel, NonNegativeInt, PositiveInt

import zkv


class Product(BaseModel):
    name: str
    cents: PositiveInt
    stock: NonNegativeInt


class Order(BaseModel):
    sku: str
    quantity: PositiveInt
    email: str


class PlacedOrder(Order):
    cents: int
    placed_at: datetime


class Mail(BaseModel):
    order_id: UUID
    to: str
    text: str


db = zkv.AsyncLazyClient()
products = db.table("products", codec=Product)
pages = db.table("pages", codec=str | None)
mails = db.queue("mail", codec=Mail)
documents = db.documents("shop", codec_options=CodecOptions(uuid_representation=STANDARD, tz_aware=True))


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with db:
        for table in ("products", "pages"):
            await db.create_table(table, if_not_exists=True, timeout_s=60)  # the cluster may still be starting
        yield


app = FastAPI(title="Shop", lifespan=lifespan)


@app.exception_handler(zkv.Conflict)
@app.exception_handler(zkv.Overloaded)
@app.exception_handler(zkv.Timeout)
@app.exception_handler(zkv.Unavailable)
async def ask_to_repeat(request: Request, error: zkv.ZkvError) -> JSONResponse:
    return JSONResponse({"detail": "try again", "effect": error.effect}, 503, {"Retry-After": "1"})


@pages.memoize(ttl_s=3600)
async def product_page(sku: str) -> str | None:
    product = await products.get(sku)
    if product is None:
        return None
    return f"<h1>{escape(product.name)}</h1><p>{product.cents / 100:.2f} EUR, {product.stock} in stock</p>"


@app.get("/products/{sku}", response_class=HTMLResponse)
async def show_product(sku: str) -> str:
    page = await product_page(sku)
    if page is None:
        raise HTTPException(404, "no such product")
    return page


@app.put("/products/{sku}")
async def save_product(sku: str, product: Product) -> Product:
    async def save(txn: zkv.AsyncTransaction) -> None:
        products.within(txn).put(sku, product)
        product_page.within(txn).invalidate(sku)

    await db.transact(save)
    return product


@app.put("/orders/{order_id}")
async def place_order(order_id: UUID, order: Order) -> PlacedOrder:
    """Place an order. The caller chooses its id, so a repeated request returns the first order."""

    async def place(txn: zkv.AsyncTransaction) -> PlacedOrder:
        orders = documents.within(txn).orders
        if earlier := await orders.find_one({"_id": order_id}):
            return PlacedOrder.model_validate(earlier)

        product = await products.within(txn).get(order.sku)
        if product is None:
            raise HTTPException(404, "no such product")
        if product.stock < order.quantity:
            raise HTTPException(409, f"only {product.stock} in stock")

        product.stock -= order.quantity
        now = datetime.now(UTC).replace(microsecond=0)
        placed = PlacedOrder(**order.model_dump(), cents=product.cents * order.quantity, placed_at=now)
        mail = Mail(order_id=order_id, to=order.email, text=f"You ordered {order.quantity} x {product.name}.")

        products.within(txn).put(order.sku, product)
        await orders.insert_one({"_id": order_id, **placed.model_dump()})
        await mails.put(mail, txn=txn)
        product_page.within(txn).invalidate(order.sku)
        return placed

    return await db.transact(place)


@app.get("/orders/{order_id}")
async def show_order(order_id: UUID) -> PlacedOrder:
    order = await documents.orders.find_one({"_id": order_id})
    if order is None:
        raise HTTPException(404, "no such order")
    return PlacedOrder.model_validate(order)


async def send_mail(job: zkv.AsyncJob[Mail]) -> None:
    """Print the mail at least once, and record it exactly once. `zkv worker` calls this for each job."""
    print(f"To {job.value.to}: {job.value.text}", flush=True)

    async def record(txn: zkv.AsyncTransaction) -> None:
        await documents.within(txn).sent_mails.insert_one(job.value.model_dump())
        await job.ack(txn)

    await db.transact(record)
