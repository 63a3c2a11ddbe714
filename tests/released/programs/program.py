"""What a program is, and what it gets.

The older version of zkv calls each program with `site.writing`, to store its data. Then each version calls it on a
copy of that data, and the `repr` of the two results is compared. So a result must not depend on time or chance.
"""

import functools
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, NamedTuple

import pymongo
from pymongo.database import Database

import zkv
from zkv.testing import Cluster


class Site(ExitStack):
    """A client, an app and a database of one program, on a cluster that all programs share."""

    def __init__(self, cluster: Cluster, name: str, writing: bool) -> None:
        super().__init__()
        self.cluster = cluster
        self.name = name[:40]
        self.writing = writing
        self.client = self.enter_context(self.connect())
        self.app = self.client.app(self.name)

    def connect(self) -> zkv.Client:
        return self.cluster.client(timeout_s=30)

    @functools.cached_property
    def mongo(self) -> Database:
        """The app's database, through a MongoDB driver."""
        return self.enter_context(pymongo.MongoClient(self.cluster.mongo_uri))[self.name]

    def shard(self, collection: str, key: str) -> float:
        return self.mongo.client.admin.command("shardCollection", f"{self.name}.{collection}", key={key: 1})["ok"]


class Program(NamedTuple):
    run: Callable[[Site], object]
    module: str


PROGRAMS: dict[str, Program] = {}
MESSAGES: list[str] = []  # of the errors that `attempt` has caught in the present program


def add_program(name: str, run: Callable[[Site], object], module: str = "") -> None:
    assert name not in PROGRAMS, name
    PROGRAMS[name] = Program(run, module or run.__module__)


def program(run: Callable[[Site], object]) -> None:
    """Declare a program that stores its data itself. What it returns with `site.writing` is ignored."""
    add_program(run.__name__, run)


def program_on(data: Callable[[Site], Any]) -> Callable[[Callable[[Site, Any], object]], None]:
    """Declare a program that gets what `data` returns. With `site.writing`, only `data` is called."""

    def declare(run: Callable[[Site, Any], object]) -> None:
        add_program(run.__name__, lambda site: data(site) if site.writing else run(site, data(site)), run.__module__)

    return declare


def program_without_data(run: Callable[[Site], object]) -> None:
    """Declare a program that is not called with `site.writing`."""
    add_program(run.__name__, lambda site: None if site.writing else run(site), run.__module__)


def attempt(function: Callable[..., Any], *args: object, **kwargs: object) -> Any:
    """Return the result of the call, or the type and code of its error. The words of a message may change."""
    try:
        return function(*args, **kwargs)
    except Exception as error:
        MESSAGES.append(f"{type(error).__name__}: {error}")
        return f"RAISES {type(error).__name__} {getattr(error, 'code', '')}".rstrip()
