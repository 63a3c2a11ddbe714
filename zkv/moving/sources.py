"""Chooses the kind of import for the text of `--from`."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from typing import Final

from zkv.client.client import Client
from zkv.errors import InvalidRequest
from zkv.moving.move import Move, Run
from zkv.moving.saved_state import StateRows

PASSWORD_VARIABLE: Final = "ZKV_SOURCE_PASSWORD"


@contextmanager
def opened(source: str, password: str | None, client: Client, run: Run, timeout_s: float) -> Iterator[Move]:
    """Connect to the source. `password`: for a URI without one. Raises ZkvError, whose text has no password."""
    if not source.startswith(("mongodb://", "mongodb+srv://")):
        raise InvalidRequest("--from names no known kind of source", advice="give a URI such as mongodb://HOST/shop")
    from zkv.client import documents
    from zkv.moving.mongo.mongo_move import MongoMove
    from zkv.moving.mongo.server import Server
    from zkv.moving.mongo.target import Target

    with closing(Server(source, password, timeout_s)) as server:
        state = StateRows(client, server.identity)
        with state.locked() if run.options.writes else nullcontext():
            yield MongoMove(server, Target(documents.new_store(), partial(documents.run, client.ask)), state, run)
