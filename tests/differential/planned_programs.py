"""Draws pipelines that invite the shortcuts of the planner.

A stage that depends on the order of its input follows a sort by a unique `_id`. So each pipeline has one right result.
"""

from random import Random
from typing import Any

from tests.differential.mongo_programs import Document, Program

_VALUES = (0, 1, 1, 2, 2, 3, "x", None, [], [1], [1, 2], {"a": 1}, [{"a": 1}, {"a": 2}])
_PATHS = ("a", "a", "b", "b", "g", "g", "_id", "a.a")
_INDEXES = [{"key": key} for key in ({"a": 1}, {"b": -1, "_id": 1}, {"g": 1, "a": 1}, {"a.a": 1})]
_FOR_GROUPS = [{"key": {"g": 1, "_id": 1}}, {"key": {"g": 1}, "partialFilterExpression": {"g": {"$type": "array"}}}]


def planned_program(seed: int, length: int) -> Program:
    """A collection `c` with pipelines on it. Its field `g` has no arrays."""
    maker = _Maker(seed)
    indexes, documents = maker.sample(_INDEXES, seed % 4) + _FOR_GROUPS * (seed % 2), maker.documents(10)
    operations = [{"kind": "aggregate", "pipeline": maker.pipeline(0), "let": {"v": 1}} for _ in range(length)]
    return Program(indexes, documents, operations, seed % 5 == 4)


class _Maker(Random):
    def pick(self, *choices: Any) -> Any:
        return self.choice(choices)

    def documents(self, count: int) -> list[Document]:
        fields = [{name: self.choice(_VALUES) for name in "ab" if self.random() < 0.9} for _ in range(count)]
        return [{"_id": number, "g": self.randrange(3), **one} for number, one in enumerate(fields)]

    def condition(self, path: str = "") -> Document:
        path, value = path or self.choice(_PATHS), self.pick(1, 2, None)
        operator, operand = self.pick("$eq", "$eq", "$ne", "$gte", "$lt"), self.pick(value, "$$v", "$$v", "$g")
        if self.random() < 0.25:
            return {self.pick("$and", "$or", "$nor"): [self.condition(path), self.condition()]}
        rare = self.pick(
            {path: {"$exists": False}}, {path: {"$type": "array"}}, {"$expr": {"$in": [f"${path}", [operand, 0]]}}
        )
        return self.pick(*[{path: {operator: value}}, {"$expr": {operator: [f"${path}", operand]}}] * 2, rare)

    def order(self) -> Document:
        return {self.choice(_PATHS): self.pick(1, -1), "_id": self.pick(1, -1)}

    def pipeline(self, depth: int) -> list[Document]:
        stages = [stage for _ in range(self.randrange(4 - depth)) for stage in self.with_unique_ids(depth)]
        if self.random() < 0.3:
            return [*stages, {"$sort": self.order()}]
        stages += self.with_any_ids(depth)
        total = {"$group": {"_id": None, "n": {"$sum": self.pick(2, "$g")}}}
        return stages + self.pick([], [], [{"$match": self.condition()}], [{"$count": "n"}], [total])

    def with_unique_ids(self, depth: int) -> list[Document]:
        field, match = "$" + self.choice(_PATHS), {"$match": self.condition()}
        shape = self.pick(
            {"$set": {self.pick("a", "b", "a.a"): field}},
            {"$set": {"a": "$b", "b": "$a"}},
            {"$project": {self.pick("a", "a.a"): 1, "g": 1, "b": field}},
            {"$project": {self.pick("a", "a.a"): 0}},
            {"$unset": "b"},
        )
        if depth < 2 and self.random() < 0.3 / (1 + 3 * depth):
            shape = self.join(depth)
        page = self.sample([{"$skip": 1}, {"$limit": self.pick(1, 3, 6)}, shape, match], self.randint(1, 3))
        sort = {"$sort": self.order()}
        first = {"$group": {"_id": self.pick("$g", {"a": "$g"}), "a": {self.pick("$first", "$last"): field}}}
        return self.pick([match], [match], [shape], [shape], [sort, *page], [sort, *page], [sort, first])

    def with_any_ids(self, depth: int) -> list[Document]:
        options = self.pick({}, {}, {"preserveNullAndEmptyArrays": True})
        match self.randrange(8 if depth == 0 else 3):
            case 0:
                return [{"$unwind": {"path": "$a", **self.pick(options, {"includeArrayIndex": "b"})}}]
            case 1:
                field = "$" + self.choice(_PATHS)
                key, path = self.pick((field, "_id"), ({"a": field, "b": "$g"}, "_id.a"))
                return [{"$group": {"_id": key, "a": {"$sum": "$g"}}}, {"$match": self.condition(path)}]
            case 3 | 4:
                condition = self.condition("j." + self.choice(_PATHS))
                return [self.join(depth), {"$unwind": {"path": "$j", **options}}, {"$match": condition}]
            case 5:
                return [self.join(depth)]
            case 6:
                return [{"$unionWith": self.source("coll", depth)}]
            case 7:
                return [{"$facet": {"j": self.pipeline(depth + 1)}}]
        return []

    def source(self, option: str, depth: int) -> Document:
        stages = self.pipeline(depth + 1)
        if self.random() < 0.7:
            return {option: "c", "pipeline": stages}
        given = {"$documents": [*self.documents(3), {"_id": 3, "a": "$$v"}]}
        return {**self.pick({}, {option: "c"}), "pipeline": [given, *stages]}

    def join(self, depth: int) -> Document:
        if self.random() < 0.1:
            graph = {"from": "c", "startWith": "$g", "connectFromField": "b", "connectToField": "_id", "as": "j"}
            return {"$graphLookup": {**graph, "maxDepth": 1, "restrictSearchWithMatch": self.condition()}}
        fields = self.pick({}, {"localField": self.choice(_PATHS), "foreignField": self.choice(_PATHS)})
        let = self.pick({}, {"let": {"v": "$" + self.choice(_PATHS)}})
        return {"$lookup": {**self.source("from", depth), **fields, **let, "as": "j"}}
