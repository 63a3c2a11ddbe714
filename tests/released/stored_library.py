"""What format 8 added: two releases of an app, a half-done migration, dated jobs, and a change stream with times.

`python -m tests.released.stored_library formatN-COMMIT.tar.xz` writes such an archive of the present tree. It also has
the parts of formats 3 and 7, but not the large values of the others. Its backup location has backups of two clusters.
`continue_format_8` goes on with the stored state, and can run only SOON_S after the archive was written.
"""

import datetime
import json
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import bson
from pydantic import AliasChoices, BaseModel, Field, HttpUrl
from pymongo import MongoClient

import zkv
from tests.cluster.backup_follower import Follower
from tests.released import stored, stored_app
from tests.released.clients import Clients, command, connected
from tests.released.stored_app import LONG, duplicate
from zkv.testing import Cluster, run_jobs

BOOKS, NOTES, LOANS = 60, 2_500, 120
FAR = datetime.datetime(2035, 6, 1, 9, tzinfo=datetime.UTC)
SOON_S = 420  # longer than the stored cluster runs afterwards, so only the time of day makes these jobs due
HISTORY = 48 * 2**20


class OldBook(BaseModel):
    id: int
    title: str
    shelf: int
    city: str | None = None


class Book(BaseModel):
    id: int
    title: str
    shelf: int
    town: str | None = Field(None, validation_alias=AliasChoices("town", "city"))
    isbn: str | None = None
    site: HttpUrl | None = None
    copies: int = 1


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


class InterruptedMigrationError(Exception):
    pass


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


def fill_documents(client: zkv.Client, mongo: MongoClient) -> None:
    old = OldLibrary(client)
    old.books.insert_many(
        OldBook(id=n, title=f"book {n}", shelf=n % 6, city=("Oslo", None)[n % 2]) for n in range(BOOKS)
    )
    old.readers.insert_many(OldReader(id=str(uuid.UUID(int=n)), card=f"{n:03}") for n in range(1, 10))
    mongo.admin.command("shardCollection", "library.loans", key={"branch": 1})
    new = Library(client, "stored", notes=False)
    new.loans.insert_many(Loan(id=n, branch=f"branch {n % 12}", book=n % 7) for n in range(LOANS))
    new.app.migrate(prune=True)  # replaces title_1, drops shelf_1, and records the new name and the new types
    new.books.insert_one(Book(id=100, title="new", shelf=0, town="Rome", isbn="978", site="https://example.org/new"))
    new.books.raw.insert_many(
        [  # older forms, which only the hidden indexes show
            {"_id": 101, "title": "old spelling", "shelf": 1, "site": "HTTPS://Example.org", "copies": "3"},
            {"_id": 102, "title": "old name", "shelf": 2, "city": "Riga"},
        ]
    )
    new.loans.raw.insert_one({"_id": "0500", "branch": "branch 3", "book": "6"})
    assert (
        new.books.count_documents({"site": "https://example.org/"}) == new.books.count_documents({"town": "Riga"}) == 1
    )
    indexes = new.books._scope.client_store().cached(new.books._declared.namespace).indexes
    names = [index.name for index in indexes]
    assert any(name.startswith("zkv_guard_") for name in names), names
    assert any("with-nulls" in name for name in names), names

    def interrupt(collection: str, read: int, total: int) -> None:
        if collection == "notes" and read:
            raise InterruptedMigrationError

    client.documents("library").notes.insert_many({"_id": n, "text": "word " * (n % 5)} for n in range(NOTES))
    whole = client.app("library")
    notes = whole.collection("notes", Note)
    notes.migration({"words": None})(lambda document: document.update(words=len(document["text"].split())))
    with suppress(InterruptedMigrationError):
        whole.migrate(progress=interrupt)
    assert 0 < notes.raw.count_documents({"words": None}) < NOTES


def fill_jobs(client: zkv.Client) -> float:
    """Returns the time at which the nearest jobs are due."""
    library = Library(client, "stored")
    for name in ("first", "second", "third"):
        library.remind.using(id=f"far {name}", at=FAR).enqueue(name)
    library.app.transact(
        lambda txn: library.remind.using(id="far moved", at=FAR + datetime.timedelta(1)).within(txn).enqueue("moved")
    )
    library.edit.using(id="patch").enqueue(Patch(shelf=None))
    for number in range(3):
        library.letter.enqueue(number)
    library.app.pause("letters")
    for book in (1, 2, 3):
        library.blurb(book), library.blurb(book, "de")
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=SOON_S)
    for name in ("c", "a", "b"):
        library.remind.using(at=soon).enqueue(name)
    return soon.timestamp()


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


def fill_stream(client: zkv.Client, mongo: MongoClient) -> dict[str, object]:
    """Commits of a driver and of the Python client, in one shard and in several."""
    loans, log = client.app("library").collection("loans", Loan), mongo.library.log
    log.insert_one({"_id": 0})
    with mongo.library.watch() as stream:
        log.insert_one({"_id": 1})
        next(stream)
        token = stream.resume_token
        log.insert_one({"_id": 2})
        client.transact(
            lambda txn: loans.within(txn).insert_many(
                Loan(id=n, branch=f"branch {n % 12}", book=0) for n in range(200, 204)
            )
        )
        with mongo.start_session() as session, session.start_transaction():
            log.insert_one({"_id": 3}, session=session)
            mongo.library.loans.update_one({"_id": 7}, {"$set": {"book": 99}}, session=session)
        loans.delete_one({"id": 8})
        return {"token": bson.encode(token).hex(), "events": [event_of(next(stream)) for _ in range(8)]}


def titles(found: Iterable[Book]) -> list[str]:
    return sorted(book.title for book in found)


def read_format_8(clients: Clients) -> dict[str, object]:
    library = Library(clients.native, "computed again")
    books, database = library.books, clients.mongo.library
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
        "hidden, an old name": (titles(books.find({"town": "Riga"})), books.count_documents({"town": "Oslo"})),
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


CONTINUED = {
    "the old release writes": (True, ["_id_", "copies_1_shelf_1", "isbn_1", "site_1", "title_1", "town_1"]),
    "replaced index": 11000,
    "many Nones": (None, 11000),
    "recorded name": 121,
    "recorded types": [11000, 11000, 11000],
    "hidden indexes are kept up": ["late"],
    "unique across buckets": [11000, 11000],
    "migration": (True, 0, NOTES // 5),
    "dated jobs that became due": ["c", "a", "b"],
    "unset fields": {"shelf": None},
    "pause": [0, 1, 2],
    "cached, another type": {"title": "another type"},
    "cached, invalidated by an older release": ["computed again", "stored"],
}


def continue_format_8(clients: Clients, of_old_release: zkv.Client) -> dict[str, object]:
    """This changes the stored state, so a new archive records CONTINUED instead.

    The old release has its own client, because the models of one client are two kinds of document.
    """
    library, old = Library(clients.native, "computed again"), OldLibrary(of_old_release)
    books, found = library.books, {}
    found["cached, another type"] = library.other_blurb(2)
    library.older_blurb.invalidate(3)
    found["cached, invalidated by an older release"] = [library.blurb(3).title, library.blurb(3, "de").title]

    has_written = old.books.insert_one(OldBook(id=200, title="by the old release", shelf=1)).inserted_id == 200
    found["the old release writes"] = has_written, sorted(books.raw.index_information())
    found["replaced index"] = duplicate(lambda: old.books.insert_one(OldBook(id=201, title="book 1", shelf=1)))
    found["many Nones"] = tuple(
        duplicate(lambda n=n, isbn=isbn: books.insert_one(Book(id=n, title=str(n), shelf=1, isbn=isbn)))
        for n, isbn in ((202, None), (203, "978"))
    )
    found["recorded name"] = duplicate(lambda: old.books.update_one({"id": 100}, {"$set": {"city": "Bern"}}))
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


def fill(cluster: Cluster, clients: Clients) -> dict[str, Any]:
    """Returns what `expected.json` says about the cluster."""
    expected: dict[str, Any] = {"cursor": stored.fill_format_3(clients)}
    stored_app.fill_format_7(cluster, clients)
    fill_documents(clients.native, clients.mongo)
    expected["stream"] = fill_stream(clients.native, clients.mongo)
    expected["soon_s"] = fill_jobs(clients.native)
    continued = {name: repr(value) for name, value in CONTINUED.items()} | stored.digests(stored_app.CONTINUED)
    return expected | {"found": read(cluster, clients) | continued}


def make(archive: Path, home: Path) -> None:
    key, location = stored.write_key(home), home / "location"
    location.mkdir()
    backup = ("backup", f"{location}/", "--encryption-key", str(key))
    with stored.archived_cluster(home) as cluster:
        command(cluster, "tune", "--history", str(HISTORY))
        with Follower(cluster, str(home / "points"), "--keys", str(cluster.keys)) as follower:
            with connected(cluster) as clients:
                expected = fill(cluster, clients)
            cluster.terminate("gateway1")
            follower.point_after_now()
        command(cluster, *backup)
        assert time.time() < expected["soon_s"] - 200, "the machine was too slow for SOON_S"
    with Cluster(nodes=1, secure=True) as rebuilt:  # its newer, empty backup must not hide the owner's
        command(rebuilt, *backup, "--keep", "1")
    stored.pack(archive, home, expected | {"location": owners(location)})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="zkv-stored-") as scratch:
        make(Path(sys.argv[1]), Path(scratch))
