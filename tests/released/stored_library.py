"""What format 8 added: two releases of an app, a half-done migration, dated jobs, and a change stream with times.

The archive was written by this module as it was at the archive's commit. It also has the parts of formats 3 and 7, but
not the large values of the others. Its backup location has backups of two clusters.
"""

import datetime
import json
import subprocess
import sys
import uuid
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import bson
import pytest
from pydantic import AliasChoices, BaseModel, Field, HttpUrl

import zkv
from tests.released import stored, stored_app
from tests.released.clients import Clients
from tests.released.stored_app import LONG, duplicate
from zkv.testing import Cluster, run_jobs

FAR = datetime.datetime(2035, 6, 1, 9, tzinfo=datetime.UTC)
HISTORY = 48 * 2**20
# The old models are refused earlier, and so with other codes than the archive has.
CHANGED = {"recorded name": "20", "recorded types": "[67, 11000, 11000]"}


class OldBook(BaseModel):
    id: int
    title: str
    shelf: int
    city: str | None = None


class Stock(BaseModel):
    id: int
    title: str
    shelf: int
    isbn: str | None = None
    site: HttpUrl | None = None
    copies: int = 1


class Book(Stock):
    town: str | None = Field(None, validation_alias=AliasChoices("town", "city"))


class OldReader(BaseModel):
    id: str
    card: str


class Reader(BaseModel):
    id: uuid.UUID
    card: int


class Note(BaseModel):
    id: int
    text: str
    words: int | None = None


class Loan(BaseModel):
    id: int
    branch: str
    book: int


class Patch(BaseModel):
    title: str | None = None
    shelf: int | None = None


class OldLibrary:
    """The app's first release, which still runs."""

    def __init__(self, client: zkv.Client) -> None:
        app = client.app("library")
        self.books = app.collection("books", OldBook, indexes=["title", "shelf"])
        self.readers = app.collection("readers", OldReader, indexes=[zkv.Index("card", unique=True)])


class Library:
    """Its second release. With `notes`, it declares the migration that is half done."""

    def __init__(self, client: zkv.Client, computed: str, *, notes: bool = True) -> None:
        self.app = app = client.app("library")
        self.ran = ran = []
        unique = [zkv.Index("title", unique=True), zkv.Index("isbn", unique=True)]
        self.books = app.collection(
            "books", Book, indexes=[*unique, "site", "town", zkv.Index([("copies", 1), ("shelf", 1)])]
        )
        self.readers = app.collection("readers", Reader, indexes=[zkv.Index("card", unique=True)])
        self.loans = app.collection("loans", Loan, indexes=["book"])
        if notes:
            self.notes = app.collection("notes", Note, indexes=["words"])

            @self.notes.migration({"words": None})
            def count_words(document: dict[str, Any]) -> None:
                document["words"] = len(document["text"].split())

        @app.task(unique="waiting")
        def remind(what: str) -> None:
            ran.append(what)

        @app.task(queue="letters")
        def letter(number: int) -> None:
            ran.append(number)

        @app.task(result_ttl_s=LONG)
        def edit(patch: Patch) -> dict:
            return patch.model_dump(exclude_unset=True)

        @app.memoize(ttl_s=LONG, name="blurb")
        def blurb(book: int, language: str = "en") -> Patch:
            return Patch(title=computed)

        @app.memoize(ttl_s=LONG, name="blurb")
        def blurb_of_another_type(book: int, language: str = "en") -> dict:
            return {"title": "another type"}

        @app.memoize(ttl_s=LONG, name="blurb")
        def blurb_of_an_older_release(book: int) -> Patch:
            return Patch(title="an older release")

        self.remind, self.letter, self.edit = remind, letter, edit
        self.blurb, self.other_blurb, self.older_blurb = blurb, blurb_of_another_type, blurb_of_an_older_release


def event_of(change: Mapping[str, Any]) -> list[object]:
    key = change["documentKey"]
    return [
        change["operationType"],
        change["ns"]["coll"],
        key["_id"],
        key.get("branch"),
        change["clusterTime"].time,
        change["clusterTime"].inc,
    ]


def titles(found: Iterable[Stock]) -> list[str]:
    return sorted(book.title for book in found)


def read_format_8(clients: Clients) -> dict[str, object]:
    library = Library(clients.native, "computed again")
    books, database = library.app.collection("books", Stock), clients.mongo.library
    jobs = sorted(library.app.jobs(task="remind", state="delayed"), key=lambda job: job.arguments["what"], reverse=True)
    jobs.sort(key=lambda job: job.due_at)  # a list promises no order
    far = [(job.arguments, job.due_at) for job in jobs if job.due_at >= FAR.timestamp() - 86_400]
    return {
        "declared indexes": {
            name: sorted((key, index.get("unique", False)) for key, index in database[name].index_information().items())
            for name in ("books", "readers", "loans")
        },
        "optional unique": (
            books.count_documents({"isbn": None}),
            [book.isbn for book in books.find().sort("isbn", -1).limit(2)],
        ),
        "hidden, a spelling": titles(books.find({"site": "https://example.org/"})),
        "hidden, a default and a type": (
            titles(books.find({"copies": 1, "shelf": 2})),
            titles(books.find({"copies": {"$gt": 1}})),
        ),
        "a field with two names": bson.encode(database.books.find_one({"_id": 2})).hex(),
        "text ids": (library.readers.find_one({"id": uuid.UUID(int=7)}).card, library.loans.find_one({"id": 500}).book),
        "shard key": [sorted(loan.id for loan in library.loans.find({"branch": f"branch {n}"})) for n in (3, 8)],
        "valid": [database.validate_collection(name)["valid"] for name in ("books", "readers", "loans", "notes")],
        "half migrated": (database.notes.count_documents({"words": None}), database.notes.count_documents({})),
        "dated jobs": far,
        "paused": (library.app.paused_queues(), [job.arguments for job in library.app.jobs(queue="letters")]),
        "cached, with labels": [library.blurb(1).title, library.blurb(book=2, language="de").title],
    }


def settle_names(clients: Clients) -> tuple[list[str], int]:
    """The books have one field under two names. Their model is refused until a migration has settled that."""
    app = clients.native.app("library")
    books = app.collection("books", Book)
    with pytest.raises(zkv.DocumentError, match="--old-release-stopped"):
        books.find_one({"id": 100})
    app.migrate(old_release_stopped=True)
    assert {name for one in books.raw.find() for name in one} == {"_id", *Book.model_fields} - {"id"}
    return titles(books.find({"town": "Riga"})), books.count_documents({"town": "Oslo"})


def continue_format_8(clients: Clients, of_old_release: zkv.Client) -> dict[str, object]:
    """This changes the stored state. The old release has its own client, which declares only its models."""
    library, old = Library(clients.native, "computed again"), OldLibrary(of_old_release)
    books, found = library.books, {}
    found["cached, another type"] = library.other_blurb(2)
    library.older_blurb.invalidate(3)
    found["cached, invalidated by an older release"] = [library.blurb(3).title, library.blurb(3, "de").title]

    found["recorded name"] = duplicate(lambda: old.books.update_one({"id": 100}, {"$set": {"city": "Bern"}}))
    found["hidden, an old name"] = settle_names(clients)
    stock = library.app.collection("books", Stock)
    has_written = stock.insert_one(Stock(id=200, title="by the old release", shelf=1)).inserted_id == 200
    found["the old release writes"] = has_written, sorted(books.raw.index_information())
    found["replaced index"] = duplicate(lambda: stock.insert_one(Stock(id=201, title="book 1", shelf=1)))
    found["many Nones"] = tuple(
        duplicate(lambda n=n, isbn=isbn: books.insert_one(Book(id=n, title=str(n), shelf=1, isbn=isbn)))
        for n, isbn in ((202, None), (203, "978"))
    )
    found["recorded types"] = [
        duplicate(lambda: old.readers.insert_one(OldReader(id=str(uuid.UUID(int=50)), card="0007"))),
        duplicate(lambda: library.readers.insert_one(Reader(id=uuid.UUID(int=7), card=50))),
        duplicate(lambda: library.readers.insert_one(Reader(id=uuid.UUID(int=51), card=7))),
    ]
    books.raw.insert_one({"_id": 204, "title": "late", "shelf": 1, "site": "HTTP://LATE.example"})
    found["hidden indexes are kept up"] = titles(books.find({"site": "http://late.example/"}))
    found["unique across buckets"] = [
        duplicate(lambda n=n: library.loans.insert_one(Loan(id=n, branch="elsewhere", book=1))) for n in (5, 500)
    ]

    run_jobs(library.app)
    found["dated jobs that became due"] = list(library.ran)
    found["unset fields"] = library.edit.job("patch").result(timeout_s=20)
    library.ran.clear()
    library.app.resume("letters")
    run_jobs(library.app)
    found["pause"] = library.ran

    left = library.notes.raw.count_documents({"words": None})
    steps = [step.count for step in library.app.migrate().steps if step.kind == "migration"]
    found["migration"] = (
        steps == [left],
        library.notes.raw.count_documents({"words": None}),
        library.notes.count_documents({"words": 4}),
    )
    return found


def read(cluster: Cluster, clients: Clients) -> dict[str, str]:
    """The parts of format 8 as texts, and a digest of each older part."""
    texts = {name: repr(value) for name, value in read_format_8(clients).items()}
    return texts | stored.digests(stored_app.read_format_7(cluster, clients) | stored.read_format_3(clients))


def describe(cluster: Cluster, clients: Clients) -> dict[str, str]:
    """What `read` gives, and what going on with the data gives."""
    found = read(cluster, clients)
    with cluster.client(timeout_s=60) as second:
        found |= {name: repr(value) for name, value in continue_format_8(clients, second).items()}
    return found | stored.digests(stored_app.continue_format_7(cluster, clients))


def owners(location: Path) -> list[list[object]]:
    """The cluster of each backup of the location, and whether that owns it."""
    words = [sys.executable, "-m", "zkv", "backups", "list", location, "--json"]
    listed = json.loads(subprocess.run(words, capture_output=True, check=False).stdout)
    return [[one["cluster"], one["owner"]] for one in listed]
