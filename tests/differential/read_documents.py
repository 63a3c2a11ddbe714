"""Random queries on skewed data with four indexes, and how many documents they read on zkv and on a real MongoDB.

The results must be equal, and zkv may read three times the documents of MongoDB and 200 more. Its number includes those
of probes and of plans that it has left, and it remembers winners between queries. MongoDB counts only the winner.
"""

import itertools
import random
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing

from tests.differential import mongo_servers, real_servers
from tests.differential.mongo_servers import Client, Document
from zkv.testing import Cluster

FACTOR, MARGIN = 3, 200
_DOCUMENTS = 3_000
_BATCH = 1_000
_QUERIES = 200  # of one seed, which has its own documents and indexes
_FETCHED = {"seen": 1}  # no index has it: MongoDB could answer from an index alone, which zkv does only for counts
_STATUSES = {"done": 900, "open": 70, "failed": 25, "held": 5}
_FIELDS = ("tenant", "status", "created", "score", "tags", "token", "active")
_INDEXES: list[Document] = [
    *({"key": {field: 1}} for field in _FIELDS if field != "token"),
    {"key": {"token": 1}, "sparse": True},
    *({"key": {field: 1, "created": -1}} for field in ("tenant", "status", "tags")),
    {"key": {"status": 1, "tenant": 1}},
    {"key": {"active": 1, "score": 1}},
]


def _skewed(chance: random.Random, most: int) -> int:
    """0 in half of the cases, 1 in a sixth, and so on."""
    return min(int(chance.paretovariate(1)) - 1, most)


def _document(chance: random.Random, number: int) -> Document:
    """Recent documents are more often open, so the order of `created` misleads a planner that expects even data."""
    is_open = number > 0.95 * _DOCUMENTS and chance.random() < 0.5
    return {
        "_id": number,
        "tenant": _skewed(chance, 200),
        "status": "open" if is_open else chance.choices(list(_STATUSES), list(_STATUSES.values()))[0],
        "created": 10 * number + chance.randrange(10),
        "score": chance.expovariate(0.01),
        "tags": [f"t{_skewed(chance, 50)}" for _ in range(chance.randrange(1, 4))],
        "active": chance.random() < 0.93,
        **({"token": chance.choice((f"k{number}", number))} if chance.random() < 0.04 else {}),
    }


def _range(chance: random.Random, most: int) -> Document:
    width = int(most ** chance.uniform(0.2, 1))
    low = chance.randrange(most - width + 1)
    return chance.choice(({"$gte": low, "$lt": low + width}, {"$lt": width}, {"$gt": most - width}))


def _condition(chance: random.Random, field: str) -> Document:
    tenant, status = chance.choice((_skewed(chance, 200), chance.randrange(30))), chance.choice(list(_STATUSES))
    tag = f"t{chance.choice((_skewed(chance, 50), chance.randrange(20)))}"
    if field == "tenant" and chance.random() < 0.1:
        return {"$expr": {"$eq": ["$tenant", tenant]}}
    options = {
        "tenant": [tenant, tenant, {"$in": [tenant, chance.randrange(9)]}, {"$ne": 0}, {"$not": {"$lt": tenant}}],
        "status": [status, status, {"$ne": "done"}, {"$nin": ["done", status]}, {"$in": ["held", status]}],
        "created": [_range(chance, 10 * _DOCUMENTS)],
        "score": [_range(chance, 600)],
        "tags": [tag, tag, {"$in": [tag, "t7"]}, {"$all": [tag, "t0"]}, {"$all": ["t0", tag]}],
        "token": [{"$exists": True}, {"$type": "string"}, {"$ne": None}, {"$exists": False}],
        "active": [True, True, False, {"$ne": True}],
        "_id": [_range(chance, _DOCUMENTS)],
    }
    return {field: chance.choice(options[field])}


def _filter(chance: random.Random, most: int) -> Document:
    fields = chance.sample((*_FIELDS, "_id"), chance.randint(1, most))
    return {name: value for field in fields for name, value in _condition(chance, field).items()}


def _commands(chance: random.Random) -> tuple[Document, Document]:
    """A command, and one that returns what it reads. The fields of sorts have no equal values."""
    spec = _filter(chance, 3)
    if chance.random() < 0.12:
        spec = {"$or": [_filter(chance, 2), _filter(chance, 2)], **chance.choice(({}, _filter(chance, 1)))}
    sort = {chance.choice(("created", "created", "score", "_id")): chance.choice((1, -1))}
    limit = chance.choice((1, 5, 20, 20, 100))
    options = chance.choice(({}, {"sort": sort}, {"limit": limit}, *[{"sort": sort, "limit": limit}] * 3))
    find = {"find": "c", "filter": spec, "projection": _FETCHED}
    stages = [{"$match": spec}, *({f"${name}": value} for name, value in options.items()), {"$project": _FETCHED}]
    reads = [
        *[find | options] * 5,
        {"aggregate": "c", "pipeline": stages, "cursor": {}},
        {"count": "c", "query": spec},
        {"distinct": "c", "key": chance.choice(("status", "tenant", "tags")), "query": chance.choice((spec, spec, {}))},
    ]
    writes = [
        {"update": "c", "updates": [{"q": spec, "u": {"$set": {"seen": 1}}, "multi": True}]},
        {"delete": "c", "deletes": [{"q": spec, "limit": 0}]},
    ]
    command = chance.choice(reads + writes)
    return command, find if command in writes else command


def _examined(client: Client, command: Document) -> int:
    reply = client.ask({"explain": command, "verbosity": "executionStats"})
    assert reply["ok"], (command, reply)
    return int((reply["stages"][0]["$cursor"] if "stages" in reply else reply)["executionStats"]["totalDocsExamined"])


def _result(client: Client, command: Document) -> object:
    """What must be equal. Without a sort, the order is free, and so is the choice of documents for a limit."""
    reply = client.read_all(command | {"batchSize": _DOCUMENTS} if "find" in command else command)
    if "found" not in reply:
        return reply["n"] if "count" in command else sorted(reply["values"])
    ids = [one["_id"] for one in reply["found"]]
    options = {name.lstrip("$") for part in command.get("pipeline", [command]) for name in part}
    return ids if "sort" in options else len(set(ids)) if "limit" in options else sorted(ids)


def _of_seed(real: Client, own: Client, seed: int, count: int, counts: Counter[str]) -> Iterator[str]:
    chance = random.Random(seed)
    documents = [_document(chance, number) for number in range(_DOCUMENTS)]
    indexes = [{"name": "_".join(index["key"]), **index} for index in chance.sample(_INDEXES, 4)]
    for client in (real, own):
        client.ask({"drop": "c"})
        assert client.ask({"createIndexes": "c", "indexes": indexes})["ok"]
        for start in range(0, _DOCUMENTS, _BATCH):
            assert client.ask({"insert": "c", "documents": documents[start : start + _BATCH]})["n"] == _BATCH
    for _ in range(count):
        command, read = _commands(chance)
        wanted, got = _examined(real, command), _examined(own, command)
        counts["commands"] += 1
        if "count" in command and list(command["query"]) == ["_id"]:  # zkv keeps `_id` only as the key of a document
            counts["counts of a range of _id, which may read its documents"] += 1
            wanted = real.ask(command)["n"]
        counts.update({"documents of MongoDB": wanted, "documents of zkv": got})
        share = 100 * got // (FACTOR * wanted + MARGIN)
        counts["highest percentage of the bound"] = max(counts["highest percentage of the bound"], share)
        where = f"seed {seed}: {command} with the indexes {[index['name'] for index in indexes]}"
        if got > FACTOR * wanted + MARGIN:
            yield f"{where} reads {got} documents, and on MongoDB {wanted}"
        if _result(real, read) != _result(own, read):
            yield f"{where} has another result"


def differences(count: int, counts: Counter[str], *, first_seed: int = 0, in_memory: bool = False) -> Iterator[str]:
    """Yield the queries that read too much or have another result. `counts` gets the totals."""
    with ExitStack() as stack:
        servers: list[mongo_servers.Server] = [mongo_servers.OnPorts(stack.enter_context(real_servers.mongod()))]
        if in_memory:
            servers.append(stack.enter_context(mongo_servers.in_memory()))
        else:
            servers.append(mongo_servers.OnPorts(stack.enter_context(Cluster(gateways=1)).gateways[0].mongo_port))
        real, own = (Client(stack.enter_context(closing(server.link())), "test") for server in servers)
        for seed, done in zip(itertools.count(first_seed), range(0, count, _QUERIES)):
            found = list(_of_seed(real, own, seed, min(_QUERIES, count - done), counts))
            counts.update({"seeds": 1, "seeds that differ": bool(found)})
            yield from found
