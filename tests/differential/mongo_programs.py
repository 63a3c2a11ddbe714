"""Seeded random documents, indexes and operations for MongoDB."""

import random
import re
from collections.abc import Callable
from typing import Any, NamedTuple

from bson import DatetimeMS, Decimal128, Int64, ObjectId, Regex

Document = dict[str, Any]

_JOINED_IDS = {"$set": {"j": {"$sortArray": {"input": "$j._id", "sortBy": 1}}}}
_CASELESS = {"locale": "en", "strength": 2}
_FIELDS = "abc"
_WORDS = ["", "a", "A", "ab", "Ab", "b", "\u00e9", "e", "10", "9", "a b", "a-b"]
_SCALARS = [
    None,
    None,
    True,
    False,
    1.0,
    2.5,
    -1,
    Int64(2),
    Decimal128("2.50"),
    DatetimeMS(10**12),
    ObjectId(b"x" * 12),
]
_ODD_SCALARS = [float("nan"), float("inf"), -0.0, 2**31 - 1, Int64(2**53 + 1), b"ab", Decimal128("0.1"), 0.1]
_OPERANDS = {
    "$exists": [True, False],
    "$size": [0, 1, 2],
    "$regex": ["^a", "b$", "(?i)^a", "^a|b", "^ab?"],
    "$type": ["string", "number", "array", "null", "object", "bool"],
    "$mod": [[2, 0], [2, 1]],
}
_EXPRESSIONS = {
    1: "$size $toString $type $isArray $sum $max $min $avg $first $last $not $toBool $toInt $toDouble $abs $toLower "
    "$reverseArray $round $isNumber",
    2: "$eq $ne $gt $lte $cmp $add $subtract $multiply $divide $ifNull $concat $in $and $or $arrayElemAt $concatArrays "
    "$mergeObjects $max $slice $indexOfArray $setIsSubset $mod $split",
    3: "$cond",
}


class Program(NamedTuple):
    """Each operation begins with these documents. It is a dict with its `kind` and its arguments."""

    indexes: list[Document]
    documents: list[Document]
    operations: list[Document]
    is_sharded: bool


def program(seed: int, length: int = 100) -> Program:
    """The program of a seed. Every fifth one has a sharded collection in zkv, and every fourth one odd values.

    The queries of every third one fit its indexes.
    """
    maker, is_sharded = (_PlanMaker if seed % 3 == 2 else _Maker)(seed, is_odd=seed % 4 == 3), seed % 5 == 4
    indexes = [one for one in maker.indexes() if not (is_sharded and one.get("unique"))]
    return Program(indexes, maker.documents(), maker.some(maker.operation, length, length), is_sharded)


def _is_constant(spec: Any) -> bool:
    """Whether MongoDB may replace a part of this filter by true or false, and so forget its fields."""
    return bool(re.search(r"\$(in|nin|all)': \[\]", repr(spec)))


class _Maker:
    """`is_odd`: also what applications rarely have: arrays in arrays, NaN, positions in paths."""

    def __init__(self, seed: int, *, is_odd: bool) -> None:
        self._rng = random.Random(seed)
        self._is_odd = is_odd

    def pick(self, *choices: Any) -> Any:
        return self._rng.choice(choices)

    def word(self, words: str) -> str:
        return self._rng.choice(words.split())

    def chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def some(self, make: Callable[[], Any], least: int, most: int) -> list[Any]:
        return [make() for _ in range(self._rng.randint(least, most))]

    def scalar(self) -> Any:
        if self.chance(0.45):
            return self._rng.randint(0, 4)
        return self.pick(*_WORDS) if self.chance(0.5) else self.pick(*_SCALARS, *_ODD_SCALARS * self._is_odd)

    def inner(self) -> Document:
        names = [name for name in "xy" if self.chance(0.75)]
        return {name: self.some(self.scalar, 0, 2) if self.chance(0.15) else self.scalar() for name in names}

    def value(self, arrays: float = 0.35) -> Any:
        if not self.chance(arrays):
            return self.inner() if self.chance(0.2) else self.scalar()
        element = self.pick(self.scalar, self.scalar, self.inner, self.inner, lambda: self.value(0.3 * self._is_odd))
        return self.some(element, 0, self.pick(1, 3))

    def documents(self) -> list[Document]:
        arrays = {name: self.pick(0, 0, 0.15, 0.8) for name in _FIELDS}
        return [
            {"_id": number, **{name: self.value(arrays[name]) for name in _FIELDS if self.chance(0.85)}}
            for number in range(self._rng.randint(4, 16))
        ]

    def path(self) -> str:
        return self.pick(*"aabbc") + self.pick("", "", "", "", ".x", ".x", ".y", *[".0", ".0.x", ".x.0"] * self._is_odd)

    def operators(self, depth: int = 0) -> Document:
        names = "$eq $ne $gt $gte $lt $lte $in $in $nin $exists $type $size $all $regex $not $elemMatch $mod"
        return {name: self._operand(name, depth) for name in self.some(lambda: self.word(names), 1, self.pick(1, 2))}

    def _operand(self, name: str, depth: int) -> Any:
        if name in ("$in", "$nin", "$all"):
            return self.some(lambda: self.value(0.1), 0, 3)
        if name == "$not":
            return self.operators(depth + 1) if depth < 2 else Regex("^a")
        if name == "$elemMatch" and depth < 2 and self.chance(0.5):
            return self.operators(depth + 1)
        if name == "$elemMatch":
            return {one: self.condition(2) for one in self._rng.sample("xy", self.pick(1, 2))}
        return self.pick(*_OPERANDS[name]) if name in _OPERANDS else self.value(0.1)

    def condition(self, depth: int = 0) -> Any:
        return self.value(0.15) if self.chance(0.35) else self.operators(depth)

    def filter(self, depth: int = 0) -> Document:
        if depth < 2 and self.chance(0.2):
            return {self.word("$or $or $and $nor"): self.some(lambda: self.filter(depth + 1), 1, 3)}
        if self.chance(0.05):
            return {"$expr": self.expression()}
        return {self.path(): self.condition() for _ in range(self.pick(1, 1, 1, 2))}

    def loose_filter(self) -> Document:
        return {} if self.chance(0.4) else self.filter()

    def order(self) -> Document:
        return {**{self.path(): self.pick(1, -1) for _ in range(self.pick(1, 1, 2))}, "_id": self.pick(1, -1)}

    def indexes(self) -> list[Document]:
        return self.some(self.index, 0, 3)

    def index(self) -> Document:
        condition = self.pick({"$exists": True}, {"$gt": 1}, 1, True, {"$type": "string"}, {"$in": [1, "a"]})
        options = self.pick(
            *[{}, {}, {}, {"sparse": True}, {"collation": _CASELESS}, {"unique": True}],
            *[{"unique": True, "sparse": True}, {"partialFilterExpression": {self.path(): condition}}],
        )
        return {"key": {self.path(): self.pick(1, -1) for _ in range(self.pick(1, 1, 2, 3))}, **options}

    def expression(self, depth: int = 0) -> Any:
        if depth > 1 or self.chance(0.3):
            return "$" + self.path() if self.chance(0.7) else {"$literal": self.value()}
        count = self.pick(1, 1, 1, 2, 2, 2, 2, 3)
        return {self.word(_EXPRESSIONS[count]): [self.expression(depth + 1) for _ in range(count)]}

    def update(self) -> Any:
        if self.chance(0.1):
            return [{"$set": {self.path(): self.expression()}}]
        names = "$set $set $unset $inc $mul $min $max $push $addToSet $pull $pullAll $pop $rename $setOnInsert"
        update: Document = {}
        for name in self.some(lambda: self.word(names), 1, self.pick(1, 2)):
            positional = self.pick(*_FIELDS) + self.word(".$ .$.x .$[] .$[].x .$[e] .$[e].y .1")
            update.setdefault(name, {})[self.path() if self.chance(0.75) else positional] = self._argument(name)
        return update

    def _argument(self, name: str) -> Any:
        each = {"$each": self.some(self.value, 0, 2)}
        modifiers = self.pick({}, {"$slice": -2}, {"$position": 0}, {"$sort": 1}, {"$sort": {"x": -1}, "$slice": 2})
        choices = {
            "$inc": [1, 0, 2.5, Int64(1)],
            "$mul": [2, 0.5],
            "$pop": [1, -1],
            "$rename": [self.path()],
            "$pull": [self.condition()],
            "$pullAll": [each["$each"]],
            "$push": [self.value(), each | modifiers],
            "$addToSet": [self.value(), each],
        }
        return self.pick(*choices.get(name, [self.value()]))

    def projection(self) -> Document:
        value, field = self.pick(0, 1, 1, {"$slice": self.pick(1, -1, [1, 1])}), self.pick(*_FIELDS)
        plain = {self.path(): value for _ in range(self.pick(1, 2))}
        return self.pick(*[plain] * 4, {field: {"$elemMatch": {"x": self.condition()}}}, {f"{field}.$": 1})

    def stages(self) -> list[Document]:
        field, path = "$" + self.path(), self.path()
        total = {self.word("$sum $avg $min $max $push $first $last"): "$" + self.path()}
        join = {"from": "c", "localField": path, "foreignField": self.path(), "as": "j"}
        if self.chance(0.3):
            return self.join(field, path)
        return self.pick(
            [{"$match": self.filter()}],
            [{"$match": self.filter()}],
            [{"$addFields": {path: self.expression()}}],
            [{"$project": {path: 1, "z": self.expression()}}],
            [{"$unset": path}],
            [{"$unwind": {"path": field, "preserveNullAndEmptyArrays": self.chance(0.5), "includeArrayIndex": "i"}}],
            [{"$lookup": join}, _JOINED_IDS],
            [{"$group": {"_id": field, "a": total, "n": {"$sum": 1}}}, {"$unset": "_id"}],
            [{"$count": "n"}],
        )

    def join(self, field: str, path: str) -> list[Document]:
        equal = {"$match": {"$expr": {"$eq": [field, "$$v"]}}}
        graph = {"from": "c", "startWith": "$_id", "connectFromField": self.word("a b"), "connectToField": "_id"}
        return self.pick(
            [{"$lookup": {"from": "c", "let": {"v": "$" + path}, "pipeline": [equal], "as": "j"}}, _JOINED_IDS],
            [{"$graphLookup": {**graph, "maxDepth": 2, "as": "j"}}, _JOINED_IDS],
            [{"$unionWith": {"coll": "c", "pipeline": [{"$match": self.filter()}, {"$sort": {"_id": 1}}]}}],
        )

    def pipeline(self) -> list[Document]:
        stages = [{"$match": self.loose_filter()}, {"$sort": self.order()}, *[{"$limit": 5}] * self.chance(0.3)]
        stages += self.stages()
        return stages + self.stages() if "$unset" not in stages[-1] and self.chance(0.3) else stages

    def operation(self) -> Document:
        reads = "find find find sorted sorted projected count distinct aggregate aggregate"
        kind = self.word(reads if self.chance(0.8) else "update update upsert delete take")
        made = self._arguments(kind)
        if kind == "upsert" and _is_constant(made["filter"]):
            kind = "update"  # if a filter can match nothing, MongoDB leaves its `_id` out of the new document
        if "$[e]" in repr(made.get("update")):
            condition = self.condition()
            made["arrayFilters"] = [{self.word("e e.x"): 1 if _is_constant(condition) else condition}]
        if self.chance(0.12) and kind != "distinct":
            made["collation"] = _CASELESS
        return {"kind": kind, **made}

    def _arguments(self, kind: str) -> Document:
        match kind:
            case "sorted":
                window = {"skip": self.pick(0, 0, 2), "limit": self.pick(0, 3)}
                return {"filter": self.loose_filter(), "sort": self.order(), **window}
            case "projected":
                return {"filter": self.loose_filter(), "projection": self.projection()}
            case "distinct":
                return {"filter": self.loose_filter(), "key": self.path()}
            case "aggregate":
                return {"pipeline": self.pipeline()}
            case "update":
                return {"filter": self.loose_filter(), "update": self.update()}
            case "upsert":
                return {"filter": {**self.filter(), "_id": self.pick(1, 99)}, "update": self.update()}
            case "take":
                return {"filter": self.loose_filter(), "sort": self.order(), "update": self.update()}
        return {"filter": self.filter()}


class _PlanMaker(_Maker):
    """Few values, and queries that indexes serve: unions, merges for a sort, hints and counts."""

    def __init__(self, seed: int, *, is_odd: bool) -> None:
        super().__init__(seed, is_odd=is_odd)
        self._collation = {"collation": _CASELESS} if self.chance(0.3) else {}
        self._indexes = self.some(self.index, 2, 4)

    def scalar(self) -> Any:
        return self.pick(0, 1, 1, 2, 2, 3, True, None, "a", "A", "b") if self.chance(0.9) else super().scalar()

    def documents(self) -> list[Document]:
        """At most one field has arrays, since an index refuses two. The order of `_id` depends on the collation."""
        listed = self.pick("", *_FIELDS)
        return [
            {"_id": key, **{name: self.value(0.5 * (name == listed)) for name in _FIELDS if self.chance(0.9)}}
            for key in [*range(12), *"aBcDeF"]
        ]

    def indexes(self) -> list[Document]:
        return self._indexes

    def index(self) -> Document:
        paths = [name + self.pick(*[""] * 5, ".x") for name in self._rng.sample(_FIELDS, self.pick(1, 2, 2, 3))]
        options = self._collation if self.chance(0.75) else super().index()
        return {**options, "key": {path: self.pick(1, 1, -1) for path in paths}}

    def condition(self, depth: int = 0) -> Any:
        bounds = {self.word("$gt $gte"): self.pick(0, 1, "a"), self.word("$lt $lte"): self.pick(2, 3, "b")}
        points = [self.scalar(), {"$in": self.some(self.scalar, 1, 4)}]
        return self.pick(*points * 3, bounds, dict([self.pick(*bounds.items())]), super().condition(depth))

    def _branch(self) -> Document:
        index = self.pick(*self._indexes)
        paths = list(index["key"])[: self.pick(1, 1, 2)] if self.chance(0.9) else ["_id"]
        partial = {path: self.pick(one, 1, True) for path, one in index.get("partialFilterExpression", {}).items()}
        return {path: self.condition() for path in paths} | partial

    def filter(self, depth: int = 0) -> Document:
        union = {"$or": self.some(self._branch, 2, 3)}
        return self.pick(self._branch(), self._branch(), union, union, union | {self.path(): self.condition()})

    def order(self) -> Document:
        direction, fields = self.pick(1, -1), list(self.pick(*self._indexes)["key"].items())
        return {path: own * direction for path, own in [*fields[self.pick(0, 1, 1) :], ("_id", 1)]}

    def operation(self) -> Document:
        kind = self.word("find sorted sorted sorted sorted count count aggregate delete take")
        made = {"kind": kind, **self._arguments(kind), **(self._collation if self.chance(0.8) else {})}
        if kind == "take":
            made["update"] = {"$set": {"d": 1}}
        if kind == "count" and self.chance(0.3):
            made |= {"skip": self.pick(0, 2), "limit": self.pick(1, 3)}
        whole = [one["key"] for one in self._indexes if not one.keys() & {"sparse", "partialFilterExpression"}]
        return made | ({"hint": self.pick(*whole * 2, "_id_", {"$natural": 1})} if self.chance(0.25) else {})
