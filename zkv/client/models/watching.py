"""Begins the watcher of a typed collection, whose documents become models as those of `find` do."""

from typing import TypeVar

from zkv.client.models.methods import ModelMethods
from zkv.core.client.steps import Steps
from zkv.documents.store.change_streams.collection_watch import CollectionWatch, Reading
from zkv.documents.store.layout.bson_codec import decode

M = TypeVar("M")


def watch_models(methods: ModelMethods[M], after: str | None) -> Steps[CollectionWatch[M]]:
    """Begin to follow the documents of the model's kind."""
    mapping = methods._mapping
    reading = Reading(
        lambda content: mapping.read(decode(content)),
        lambda content: mapping.read_id(decode(content)["_id"]),
        mapping.tag or "",
        mapping.kinds,
    )
    return methods._store.watch_collection(methods._namespace, after, reading)
