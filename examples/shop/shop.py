"""A shop that keeps its products, orders, cached pages and jobs in zkv. See docs/guides/shop.md."""

from datetime import UTC, datetime, timedelta
from html import escape
from uuid import UUID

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


class PlacedOrder(BaseModel):
    id: UUID
    order: Order
    cents: int
    placed_at: datetime


class Mail(BaseModel):
    order_id: UUID
    to: str
    text: str


shop = zkv.AsyncApp("shop")
products = shop.collection("products", Product)
orders = shop.collection("orders", PlacedOrder, indexes=["placed_at"])
sent_mails = shop.collection("sent_mails", Mail, indexes=["order_id"])


app = FastAPI(title="Shop")


@app.exception_handler(zkv.Conflict)
@app.exception_handler(zkv.NotServing)
@app.exception_handler(zkv.Overloaded)
@app.exception_handler(zkv.Timeout)
@app.exception_handler(zkv.Unavailable)
async def ask_to_repeat(request: Request, error: zkv.ZkvError) -> JSONResponse:
    return JSONResponse({"detail": "try again", "effect": error.effect}, 503, {"Retry-After": "1"})


@shop.memoize(ttl_s=3600)
async def product_page(sku: str) -> str | None:
    product = await products.find_one({"_id": sku})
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
        await products.within(txn).replace_one({"_id": sku}, product, upsert=True)
        product_page.within(txn).invalidate(sku)

    await shop.transact(save)
    return product


@app.put("/orders/{order_id}")
async def place_order(order_id: UUID, order: Order) -> PlacedOrder:
    """Place an order. The caller chooses its id, so a repeated request returns the first order."""

    async def place(txn: zkv.AsyncTransaction) -> PlacedOrder:
        if earlier := await orders.within(txn).find_one({"id": order_id}):
            return earlier

        product = await products.within(txn).find_one({"_id": order.sku})
        if product is None:
            raise HTTPException(404, "no such product")
        if product.stock < order.quantity:
            raise HTTPException(409, f"only {product.stock} in stock")

        now = datetime.now(UTC).replace(microsecond=0)
        placed = PlacedOrder(id=order_id, order=order, cents=product.cents * order.quantity, placed_at=now)
        mail = Mail(order_id=order_id, to=order.email, text=f"You ordered {order.quantity} x {product.name}.")

        await products.within(txn).update_one({"_id": order.sku}, {"$inc": {"stock": -order.quantity}})
        await orders.within(txn).insert_one(placed)
        await send_mail.within(txn).enqueue(mail)
        product_page.within(txn).invalidate(order.sku)
        return placed

    return await shop.transact(place)


@app.get("/orders/{order_id}")
async def show_order(order_id: UUID) -> PlacedOrder:
    order = await orders.find_one({"id": order_id})
    if order is None:
        raise HTTPException(404, "no such order")
    return order


@shop.task
async def send_mail(txn: zkv.AsyncTransaction, mail: Mail) -> None:
    """Print the mail at least once, and record it exactly once."""
    print(f"To {mail.to}: {mail.text}", flush=True)
    await sent_mails.within(txn).insert_one(mail)


@shop.task(cron="0 3 * * *")
async def delete_old_orders() -> None:
    await orders.delete_many({"placed_at": {"$lt": datetime.now(UTC) - timedelta(days=365)}})
