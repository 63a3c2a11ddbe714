"""A small bookshop with pymongo. It runs on zkv and on MongoDB: python bookshop.py mongodb://localhost:27017

Customers order books at the same time. A transaction takes the books from the stock, and a change stream counts sales.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from pymongo import ASCENDING, DESCENDING, MongoClient, ReturnDocument
from pymongo.client_session import ClientSession
from pymongo.database import Database

BOOKS = [
    {"isbn": "978-0262033848", "title": "Introduction to Algorithms", "price": 80, "stock": 3, "tags": ["algorithms"]},
    {
        "isbn": "978-1449373320",
        "title": "Designing Data-Intensive Applications",
        "price": 45,
        "stock": 9,
        "tags": ["data"],
    },
    {"isbn": "978-0321573513", "title": "Algorithms", "price": 60, "stock": 5, "tags": ["algorithms", "java"]},
    {"isbn": "978-1492040347", "title": "Database Internals", "price": 50, "stock": 7, "tags": ["data", "storage"]},
]


class SoldOut(Exception):
    """The shop has too few of these books."""


class Bookshop:
    """The books, orders and sales of a shop."""

    def __init__(self, client: MongoClient, name: str) -> None:
        self.client = client
        self.db: Database = client[name]

    def open(self) -> None:
        """Begin with full shelves."""
        self.client.drop_database(self.db.name)
        self.db.books.create_index("isbn", unique=True)
        self.db.books.create_index([("tags", ASCENDING), ("price", DESCENDING)])
        self.db.orders.create_index("customer")
        self.db.books.insert_many([dict(book) for book in BOOKS])

    def search(self, tag: str, most: int) -> list[str]:
        """The titles with a tag up to a price, the most expensive first."""
        found = self.db.books.find({"tags": tag, "price": {"$lte": most}}, {"title": 1}).sort("price", DESCENDING)
        return [book["title"] for book in found]

    def order(self, customer: str, isbn: str, count: int) -> int:
        """Order a book. Returns the price. The stock and the order change together, or not at all."""

        def change(session: ClientSession) -> int:
            enough = {"isbn": isbn, "stock": {"$gte": count}}
            book = self.db.books.find_one_and_update(
                enough, {"$inc": {"stock": -count}}, return_document=ReturnDocument.AFTER, session=session
            )
            if book is None:
                raise SoldOut(isbn)
            order = {"customer": customer, "isbn": isbn, "count": count, "price": count * book["price"]}
            self.db.orders.insert_one(order, session=session)
            return order["price"]

        with self.client.start_session() as session:
            return session.with_transaction(change)

    def count_sales(self, orders: int, is_watching: threading.Event) -> None:
        """Follow the orders and count the sold books. Another program can do this, on another machine."""
        new_orders = [{"$match": {"operationType": "insert"}}]
        with self.db.orders.watch(new_orders) as changes:
            is_watching.set()
            for _ in range(orders):
                order = next(changes)["fullDocument"]
                self.db.sales.update_one({"_id": order["isbn"]}, {"$inc": {"sold": order["count"]}}, upsert=True)

    def bestsellers(self) -> list[dict]:
        """The sold books with their titles, the most frequent first."""
        title = {"$lookup": {"from": "books", "localField": "_id", "foreignField": "isbn", "as": "book"}}
        fields = {"$project": {"_id": 0, "title": {"$first": "$book.title"}, "sold": 1}}
        return list(self.db.sales.aggregate([title, fields, {"$sort": {"sold": -1, "title": 1}}]))

    def customers(self) -> list[dict]:
        """What each customer has paid."""
        paid = {"$group": {"_id": "$customer", "paid": {"$sum": "$price"}, "orders": {"$count": {}}}}
        return list(self.db.orders.aggregate([paid, {"$sort": {"_id": 1}}]))


def main(uri: str) -> None:
    """Open the shop and serve three customers at the same time."""
    with MongoClient(uri) as client:
        shop = Bookshop(client, "bookshop")
        shop.open()
        print("algorithms up to 70:", *shop.search("algorithms", 70))

        wanted = [
            (name, BOOKS[place]["isbn"], count) for name in ("ada", "eva", "kai") for place, count in ((1, 2), (3, 1))
        ]
        is_watching = threading.Event()
        with ThreadPoolExecutor() as threads:
            counting = threads.submit(shop.count_sales, len(wanted), is_watching)
            is_watching.wait()
            list(threads.map(lambda order: shop.order(*order), wanted))
            counting.result()
        try:
            shop.order("ada", BOOKS[0]["isbn"], 4)
        except SoldOut:
            print("sold out:", BOOKS[0]["title"])

        for book in shop.bestsellers():
            print("sold", book["sold"], book["title"])
        for customer in shop.customers():
            print(customer["_id"], "has paid", customer["paid"], "for", customer["orders"], "orders")


if __name__ == "__main__":
    main(*sys.argv[1:])
