"""Runs the shop of `examples/`, and buys from it."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from uuid import UUID

from tests.docs.pages import ROOT
from tests.examples.running_example import RunningExample

SOURCE = ROOT / "examples/shop"
STOCK, PRODUCTS, BUYERS = 10**9, 10, 8


class Shop(RunningExample):
    """The processes of the shop's Procfile, and the orders that they have acknowledged."""

    def __init__(self, directory: Path, source: Path, address: str, web_port: int) -> None:
        super().__init__(directory, source, address, web_port)
        self.acknowledged: list[list[int]] = [[] for _ in range(PRODUCTS)]

    def sold_by_page(self, sku: int) -> int:
        return STOCK - int(re.findall(r"(\d+) in stock", self.request("GET", f"/products/{sku}"))[0])

    def buy(self, number: int, email: str = "ada@example.org") -> None:
        """Place an order. Then check its page, and one that another buyer is about to change."""
        order = {"sku": str(number % PRODUCTS), "quantity": 1, "email": email}
        self.request("PUT", f"/orders/{UUID(int=number)}", order)
        self.acknowledged[number % PRODUCTS].append(number)
        for sku in (number % PRODUCTS, (number + BUYERS // 2) % PRODUCTS):
            sold = len(self.acknowledged[sku])
            assert self.sold_by_page(sku) >= sold, "the page is stale"


@contextmanager
def running_shop(directory: Path, source: Path = SOURCE) -> Iterator[Shop]:
    """Yield a shop whose cluster is complete and whose products are in stock."""
    with Shop.with_cluster(directory, source) as shop:
        for sku in range(PRODUCTS):
            shop.request("PUT", f"/products/{sku}", {"name": "Tea", "cents": 450, "stock": STOCK})
        yield shop
