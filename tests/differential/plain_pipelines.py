"""Computes the result of a pipeline without any shortcut of the planner.

Each stage is a command of its own, which gets its input from `$documents`. Joins are loops over whole collections.
So no stage can be moved, merged, cached or served by an index, whichever shortcuts the planner has.
"""

from typing import Any

from tests.differential.mongo_servers import Client, Document
from zkv.documents.aggregation.join_keys import elements


class StageFailed(Exception):
    """A stage has raised an error. With shortcuts, the document that causes it may never reach that stage."""


class PlainPipelines:
    """Runs pipelines on a server. `options`, such as a collation, go into each command."""

    def __init__(self, client: Client, **options: Any) -> None:
        self._client, self._options = client, options

    def run(self, collection: str | None, stages: list[Document], let: Document) -> list[Document]:
        return self._through(*self._input(collection, stages, let), let)

    def _input(self, name: str | None, stages: list[Document], let: Document) -> tuple[list[Document], list[Document]]:
        """The documents with which a pipeline begins, and the stages that get them."""
        if stages and "$documents" in stages[0]:
            return self._ask(stages[:1], let), stages[1:]
        return self._client.read_all({"find": name})["found"], stages

    def _through(self, documents: list[Document], stages: list[Document], let: Document) -> list[Document]:
        for stage in stages:
            ((name, spec),) = stage.items()
            if name in ("$lookup", "$graphLookup"):
                join = self._looked_up if name == "$lookup" else self._reached
                documents = [one | {spec["as"]: join(one, spec, let)} for one in documents]
            elif name == "$unionWith":
                documents = documents + self.run(spec.get("coll"), spec["pipeline"], let)
            elif name == "$facet":
                documents = [{field: self._through(documents, inner, let) for field, inner in spec.items()}]
            elif documents:
                documents = self._ask([{"$documents": {"$literal": documents}}, stage], let)
        return documents

    def _looked_up(self, outer: Document, spec: Document, let: Document) -> list[Document]:
        if "let" in spec:
            [values] = self._through([outer], [{"$replaceWith": spec["let"]}], let)
            let = let | {name: {"$literal": values[name]} if name in values else "$$REMOVE" for name in spec["let"]}
        documents, stages = self._input(spec.get("from"), spec.get("pipeline", []), let)
        if "localField" in spec:
            wanted = elements(outer, spec["localField"]) or [None]
            stages = [{"$match": {spec["foreignField"]: {"$in": wanted}}}, *stages]
        return self._through(documents, stages, let)

    def _reached(self, outer: Document, spec: Document, let: Document) -> list[Document]:
        documents = self.run(spec["from"], [{"$match": spec.get("restrictSearchWithMatch", {})}], let)
        values, found = elements(outer, spec["startWith"][1:]), []
        for _ in range(spec["maxDepth"] + 1):
            found = self._through(documents, [{"$match": {spec["connectToField"]: {"$in": values}}}], let)
            values += [value for one in found for value in elements(one, spec["connectFromField"])]
        return found

    def _ask(self, stages: list[Document], let: Document) -> list[Document]:
        reply = self._client.read_all({"aggregate": 1, "pipeline": stages, "cursor": {}, "let": let, **self._options})
        if not reply["ok"]:
            raise StageFailed(reply)
        return reply["found"]
