"""Chooses the kind of import for the text of `--from`."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from functools import partial
from typing import Final

from zkv.client.client import Client
from zkv.errors import InvalidRequest
from zkv.moving.move import Move, Run
from zkv.moving.saved_state import StateRows

PASSWORD_VARIABLE: Final = "ZKV_SOURCE_PASSWORD"


def opened(
    source: str, password: str | None, client: Client, address: str, run: Run, timeout_s: float
) -> AbstractContextManager[Move]:
    """Return a context manager that provides the Move for the Redis or MongoDB server at the URI `source`.

    If the run writes, it holds the import's lock. `password` is used if the URI has none. `client` and `address` are
    those of the zkv cluster. Raises ZkvError, whose text contains no password.
    """
    if source.startswith(("redis://", "rediss://", "valkey://", "valkeys://")):
        return _redis(source, password, client, address, run, timeout_s)
    if source.startswith(("mongodb://", "mongodb+srv://")):
        return _mongo(source, password, client, run, timeout_s)
    advice = "give a URI such as mongodb://HOST/shop or redis://HOST"
    raise InvalidRequest("--from names no known kind of source", advice=advice)


@contextmanager
def opened_rdb(path: str, client: Client, address: str, run: Run, timeout_s: float) -> Iterator[Move]:
    """Provide the Move that imports an RDB file, and hold the import's lock if the run writes.

    `client` and `address` are those of the zkv cluster. Raises ZkvError and OSError.
    """
    from zkv.moving.redis.file_move import FileMove, RdbFile
    from zkv.moving.redis.target import Target

    with (
        closing(RdbFile(path)) as file,
        _state(client, file.identity, run) as state,
        closing(Target(client, address, timeout_s, state)) as target,
    ):
        yield FileMove(file, target, state, run)


@contextmanager
def _redis(uri: str, password: str | None, client: Client, address: str, run: Run, timeout_s: float) -> Iterator[Move]:
    from zkv.moving.redis.server_move import ServerMove
    from zkv.moving.redis.source import Source
    from zkv.moving.redis.target import Target

    with (
        closing(Source(uri, password, timeout_s)) as source,
        _state(client, source.identity, run) as state,
        closing(Target(client, address, timeout_s, state)) as target,
    ):
        yield ServerMove(source, target, state, run)


@contextmanager
def _mongo(uri: str, password: str | None, client: Client, run: Run, timeout_s: float) -> Iterator[Move]:
    from zkv.client.documents import blocking as documents
    from zkv.moving.mongo.mongo_move import MongoMove
    from zkv.moving.mongo.pymongo_source import Server
    from zkv.moving.mongo.target import Target

    with closing(Server(uri, password, timeout_s)) as server, _state(client, server.identity, run) as state:
        yield MongoMove(server, Target(documents.new_store(), partial(documents.run, state.ask)), state, run)


@contextmanager
def _state(client: Client, identity: str, run: Run) -> Iterator[StateRows]:
    state = StateRows(client, identity)
    with state.locked() if run.options.writes else nullcontext():
        yield state
