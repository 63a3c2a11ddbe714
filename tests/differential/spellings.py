"""Draws queries and pipelines, each with equivalent spellings and with the result that plain Python computes.

Each field has values of one type, so conditions and expressions mean the same. No range is open towards the arrays,
because `$expr` cannot use an index for that.
"""

import operator
from collections.abc import Callable
from datetime import datetime, timedelta
from random import Random
from typing import Any, NamedTuple

Document = dict[str, Any]

_START = datetime(2020, 1, 1)
BOOKS = [
    {
        "_id": n,
        "shelf": n % 20,
        "price": n * 7 % 200,
        "title": f"t{n % 150:03}",
        "at": _START + timedelta(n),
        "kind": n % 7,
    }
    for n in range(600)
]
SHELVES = [{"_id": n, "text": str(n)} for n in range(3)]
INDEXES = [{"shelf": 1, "at": 1}, {"price": 1}, {"title": -1}, {"at": 1}]
_HOLDS: dict[str, Callable[[Any, Any], bool]] = {
    "$eq": operator.eq,
    "$ne": operator.ne,
    "$gte": operator.ge,
    "$lt": operator.lt,
    "$in": lambda value, values: value in values,
}
_MIRRORED = {"$eq": "$eq", "$ne": "$ne", "$gte": "$lte", "$lt": "$gt"}
_OPPOSITE = {"$eq": "$ne", "$ne": "$eq", "$gte": "$lt", "$lt": "$gte"}


class Term(NamedTuple):
    """A comparison of the field `path` with `operand`, or without a path `$and` or `$or` of the terms in `operand`."""

    name: str
    operand: Any
    path: str = ""

    def holds(self, book: Document) -> bool:
        if self.path:
            return _HOLDS[self.name](book[self.path], self.operand)
        return (all if self.name == "$and" else any)(one.holds(book) for one in self.operand)


class Case(NamedTuple):
    """Commands that all have the result `expected`: documents in any order, or the number that a write matches."""

    commands: list[Document]
    expected: list[Document] | int


def _narrow_term(source: Random) -> Term:
    path = source.choice(("_id", "shelf", "price", "title", "at"))
    values = sorted({book[path] for book in BOOKS})
    at = source.randrange(len(values) - 2)
    between = Term("$and", [Term("$gte", values[at], path), Term("$lt", values[at + 2], path)])
    end = Term("$gte", values[-9], path) if path == "at" else Term("$lt", values[2], path)
    return source.choice([Term("$eq", values[at], path), Term("$in", source.sample(values, 2), path), between, end])


def _wide_term(source: Random) -> Term:
    return Term(source.choice(("$ne", "$lt", "$gte")), source.randrange(2, 5), "kind")


def _term(source: Random) -> Term:
    term = _narrow_term(source)
    if source.random() < 0.3:
        term = Term("$or", [term, _narrow_term(source)])
    return Term("$and", source.sample([term, _wide_term(source)], 2)) if source.random() < 0.5 else term


def _plain(term: Term) -> Document:
    return {term.path: {term.name: term.operand}} if term.path else {term.name: list(map(_plain, term.operand))}


class _Speller:
    """Writes terms in random spellings. `let` collects the variables that they use."""

    def __init__(self, source: Random) -> None:
        self.source = source
        self.let: Document = {}

    def filter(self, term: Term, prefix: str = "") -> Document:
        if self.source.random() < 0.4:
            return self.wrapped({"$expr": self.expression(term, prefix)})
        return self.condition(term, prefix)

    def condition(self, term: Term, prefix: str) -> Document:
        if not term.path:
            is_range = [one.name for one in term.operand] == ["$gte", "$lt"]  # one end alone can be open to arrays
            spell = self.condition if is_range else self.filter
            return self.wrapped({term.name: [spell(one, prefix) for one in term.operand]})
        path = prefix + term.path
        ways: list[Document] = [{path: {term.name: term.operand}}]
        if term.name == "$eq":
            ways += [{path: term.operand}, {path: {"$in": [term.operand]}}, {"$nor": [{path: {"$ne": term.operand}}]}]
        elif term.name == "$in":
            ways.append({"$or": [{path: one} for one in term.operand]})
        return self.wrapped(self.source.choice(ways))

    def wrapped(self, spec: Document) -> Document:
        ways = [{"$and": [spec]}, {"$or": [spec]}, {"$nor": [{"$nor": [spec]}]}, {"$or": [{"$expr": False}, spec]}]
        return self.source.choice([spec, spec, spec, {"$and": [{}, spec], "$comment": "c"}, *ways])

    def expression(self, term: Term, prefix: str = "") -> Document:
        if not term.path:
            return {term.name: [self.expression(one, prefix) for one in term.operand]}
        field, value = f"${prefix}{term.path}", self.constant(term.operand)
        test = {term.name: [field, value]}
        # Django guards its comparisons against null in these two ways.
        ways = [test, {"$or": [_is_null(value), test]}, {"$and": [test, {"$not": _is_null(field)}]}]
        if term.name != "$in":
            ways += [{_MIRRORED[term.name]: [value, field]}, {"$not": [{_OPPOSITE[term.name]: [field, value]}]}]
        return self.source.choice(ways)

    def constant(self, value: Any) -> Any:
        name = f"v{len(self.let)}"
        self.let[name] = {"inner": value}
        ways = [value, {"$literal": value}, f"$${name}.inner", {"$ifNull": [None, f"$${name}.inner"]}]
        if isinstance(value, int):
            ways += [{"$add": [value - 1, 1]}, {"$toInt": str(value)}]
        return self.source.choice(ways)


def _is_null(operand: Any) -> Document:
    return {"$or": [{"$eq": [{"$type": [operand]}, "missing"]}, {"$eq": [operand, None]}]}


def _aggregate(collection: str, *stages: Document) -> Document:
    return {"aggregate": collection, "pipeline": list(stages), "cursor": {}}


def draw_read(source: Random) -> Case:
    """Draw a filter, and apply it by `find`, through a view, and at several places of a pipeline."""
    term, speller = _term(source), _Speller(source)
    renamed = {f"my_{name}": f"${name}" for name in BOOKS[0]}
    ids = {"$project": {"_id": 1}}
    commands = [
        {"find": "books", "filter": _plain(term), "projection": {"_id": 1}},
        *({"find": name, "filter": speller.filter(term), "projection": {"_id": 1}} for name in ("books", "view")),
        _aggregate("books", {"$match": speller.filter(term)}, ids),
        _aggregate("books", {"$set": {"other": 1}}, {"$match": speller.filter(term)}, ids),
        _aggregate("books", {"$project": renamed}, {"$match": speller.filter(term, "my_")}, ids),
        _aggregate("shelves", {"$match": {"_id": -1}}, _union_with(speller.filter(term)), ids),
    ]
    expected = [{"_id": book["_id"]} for book in BOOKS if term.holds(book)]
    return Case([one | {"let": speller.let} for one in commands], expected)


def _union_with(spec: Document) -> Document:
    return {"$unionWith": {"coll": "books", "pipeline": [{"$match": spec}]}}


def draw_write(source: Random) -> Case:
    """Draw an update that changes nothing, or a deletion whose last condition no book satisfies."""
    term, speller, deletes = _term(source), _Speller(source), source.random() < 0.5
    if deletes:
        term = Term("$and", [term, Term("$eq", -1, "kind")])
    commands = [
        {"delete": "books", "deletes": [{"q": spec, "limit": 0}]}
        if deletes
        else {"update": "books", "updates": [{"q": spec, "u": {"$unset": {"other": 1}}, "multi": True}]}
        for spec in (_plain(term), speller.filter(term), speller.filter(term))
    ]
    return Case([one | {"let": speller.let} for one in commands], sum(map(term.holds, BOOKS)))


def draw_join(source: Random, limits: tuple[int, ...] = (1, 3, 100)) -> Case:
    """Draw a join of each shelf with its newest books that satisfy a condition."""
    term, speller, limit = _wide_term(source), _Speller(source), source.choice(limits)
    last = [{"$sort": {"at": -1}}, {"$limit": limit}, {"$project": {"_id": 1}}]

    def join(*filters: Document, **fields: str) -> Document:
        stages = [*({"$match": one} for one in filters), *last]
        lookup = {"from": "books", "let": {"id": "$_id", "text": "$text"}, "pipeline": stages, "as": "books"}
        return _aggregate("shelves", {"$lookup": lookup | fields}) | {"let": speller.let}

    def equal() -> Document:
        operands = source.sample(["$shelf", source.choice(("$$id", {"$toInt": "$$text"}))], 2)
        return source.choice(({"$eq": operands}, {"$eq": operands}, {"$not": {"$ne": operands}}))

    commands = [
        join(_plain(term), localField="_id", foreignField="shelf"),
        join({"$expr": {"$and": source.sample([equal(), speller.expression(term)], 2)}}),
        join({"$and": [speller.wrapped({"$expr": equal()}), speller.filter(term)]}),
        join(*source.sample([{"$expr": equal()}, speller.filter(term)], 2)),
    ]
    expected = []
    for shelf in SHELVES:
        books = [{"_id": book["_id"]} for book in BOOKS[::-1] if book["shelf"] == shelf["_id"] and term.holds(book)]
        expected.append(shelf | {"books": books[:limit]})
    return Case(commands, expected)
