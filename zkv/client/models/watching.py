"""Begins the watcher of a typed collection, whose documents become models as those of `find` do."""

from typing import Final

from zkv.client.models.methods import ModelMethods
from zkv.core.client.steps import Steps
from zkv.documents.store.change_streams.collection_watch import CollectionWatch, Reading
from zkv.documents.store.layout.bson_codec import decode
from zkv.errors import CodecError

_KEPT_CHANGE: Final = (
    "no migration alters a past change, so iterate again to skip it, or watch without a token and read the list again"
)


def watch_models[M](methods: ModelMethods[M], after: str | None) -> Steps[CollectionWatch[M]]:
    """Begin to follow the documents of the model's kind."""
    mapping = methods._mapping

    def read(content: bytes) -> M:
        try:
            return mapping.read(decode(content))
        except CodecError as error:
            error.advice = _KEPT_CHANGE
            raise

    reading = Reading(
        read,
        lambda content: mapping.read_id(decode(content)["_id"]),
        mapping.tag or "",
        mapping.kinds,
    )
    return methods._store.watch_collection(methods._namespace, after, reading)
