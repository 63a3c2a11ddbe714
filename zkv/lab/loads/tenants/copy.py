"""A copy of collections in dicts. It stands for the tables of a report, and asserts what a source promises."""

from zkv.core.client.steps import Steps
from zkv.documents.store.following.batches import Batch, Moment, Part, Source
from zkv.documents.store.layout.bson_codec import Document, decode


class Copy:
    """The receiver of a source. `tenants` says for each tenant whether it holds its jobs."""

    def __init__(self, source: Source) -> None:
        self.source = source
        self.tenants: dict[str, bool] = {}
        self._parts: dict[int, tuple[Part, dict[bytes, bytes]]] = {}

    def refresh(self) -> Steps[Moment]:
        """Apply batches until the copy shows a moment after this call."""
        self.source.begin()
        while (moment := self.apply((yield from self.source.next_batch()))) is None:
            pass
        return moment

    def apply(self, batch: Batch) -> Moment | None:
        """Apply and confirm a batch, and return its moment."""
        for part in batch.forgotten:
            self._parts.pop(part.number, None)
        for name, held in batch.tenants.items():
            self.tenants.pop(name, None)
            self.tenants |= {} if held is None else {name: held}
        for part, removed, keys, documents in batch.rows:
            rows = self._parts.setdefault(part.number, (part, {}))[1]
            for key in removed:
                rows.pop(key, None)
            assert rows.keys().isdisjoint(keys), f"a document of {part.collection.namespace} came twice"
            rows.update(zip(keys, documents, strict=True))
        self.source.confirm()
        return batch.moment

    def release(self, name: str) -> None:
        """Take a collection out of the copy."""
        self.source.release(name)
        self._parts = {number: one for number, one in self._parts.items() if one[0].name != name}

    def documents(self, name: str) -> dict[str | None, list[Document]]:
        """Return the documents of a collection in the order of their keys, by tenant. Empty ones are left out."""
        found: dict[str | None, list[Document]] = {}
        for part, rows in self._parts.values():
            if part.name == name and rows:
                found.setdefault(part.tenant, []).extend([decode(rows[key]) for key in sorted(rows)])
        return found
