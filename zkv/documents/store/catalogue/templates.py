"""The *template* of a name of an app: what each new collection of a tenant begins with, whoever creates it (rule 102).

It is one row beside the name's record (`placements`). `index_builds.templates` writes it.
"""

from typing import Final, NamedTuple

from zkv.core.formats import tenants, upkeep
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.outlines import Outline, decode_outline
from zkv.documents.store.catalogue.reads import read_row
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import (
    Collection,
    Index,
    ModelRecord,
    Namespace,
    encode_indexes,
    with_indexes,
)
from zkv.documents.store.layout.keys import DECLARED
from zkv.documents.store.layout.requests import Steps

BLANK: Final = Collection(Namespace("", ""), b"", b"", {}, (b"",))


class TemplateIndex(NamedTuple):
    """A declared `spec`, the index that it means, and the fingerprints of that index's records (`declarations`)."""

    spec: Document
    definition: Index
    records: tuple[bytes, ...]
    is_migrated: bool


class Template(NamedTuple):
    """The declarations of one name.

    - `retired`: the fingerprints of the indexes that a migration has pruned. No older release adds them again.
    - `is_migrated`: a migration has written the `records` and `outlines`, so only another one changes them.
    - `version`: that of the row, or 0.
    """

    indexes: tuple[TemplateIndex, ...] = ()
    records: frozenset[ModelRecord] = frozenset()
    outlines: tuple[Outline, ...] = ()
    retired: frozenset[bytes] = frozenset()
    is_migrated: bool = False
    version: int = 0

    def unchanged(self, namespace: Namespace) -> CheckVersion:
        """Build the condition that the stored template is still this one."""
        return CheckVersion(template_key(namespace), self.version)

    def applied_to(self, new: Collection) -> tuple[Collection, list[Put]]:
        """Return a collection that is about to be created with the indexes and records, and the rows that they need."""
        if not self.indexes and not self.records:
            return new, []
        added = [_ready(one.definition, number) for number, one in enumerate(self.indexes, new.next_index)]
        indexes = (*new.indexes, *added)
        rows = [Put(new.prefixes[0] + DECLARED + key, b"") for one in self.indexes for key in one.records]
        rows = list({one.key: one for one in rows}.values()) + due_records.of_indexes(new, indexes)
        return new._replace(indexes=indexes, next_index=new.next_index + len(added), records=self.records), rows

    def encoded(self) -> bytes:
        """Return the value of the row."""
        row = BLANK._replace(indexes=tuple(one.definition for one in self.indexes), records=self.records)
        return encode(
            {
                "indexes": encode_indexes(row),
                "declared": [[encode(one.spec), one.records, one.is_migrated] for one in self.indexes],
                "outlines": [one.encoded() for one in self.outlines],
                "retired": sorted(self.retired),
                "migrated": self.is_migrated,
            }
        )


def template_key(namespace: Namespace) -> bytes:
    """The key of the template for a collection of an app, or of one of its tenants. No name has a NUL."""
    return upkeep.app_key(tenants.app_of_database(namespace.database)) + namespace.collection.encode() + b"\0"


def read_template(namespace: Namespace) -> Steps[Template]:
    """Read the template for a collection of an app, or of one of its tenants. An absent one is empty."""
    row = yield from read_row(template_key(namespace))
    if row is None:
        return Template()
    stored = decode(row.value)
    defined = with_indexes(BLANK, stored["indexes"], ())
    indexes = tuple(
        TemplateIndex(decode(spec), index, tuple(records), is_migrated)
        for index, (spec, records, is_migrated) in zip(defined.indexes, stored["declared"], strict=True)
    )
    outlines = tuple(map(decode_outline, stored["outlines"]))
    return Template(indexes, defined.records, outlines, frozenset(stored["retired"]), stored["migrated"], row.version)


def _ready(index: Index, number: int) -> Index:
    """An index has the nulls of its optional fields until the second one comes: see `optional_fields`."""
    index = index.with_nulls() if index.allows_many_nulls else index
    return index._replace(number=number, is_ready=True, build=0, array_places=None if index.kind else ())
