"""Restores single collections of documents, for `zkv restore --collection`."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress

from msgspec import structs

import zkv
from zkv.backup.format import Content, LargePart, Rows
from zkv.client.documents import blocking as documents
from zkv.core.formats import tenant_spellings
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.name_rules import check_new_name
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.collection_restores import SavedCollection
from zkv.errors import InvalidRequest, NotPossible, TableExists, ZkvError


def namespace_of(text: str) -> Namespace:
    """Parse DATABASE.COLLECTION. Raises InvalidRequest."""
    database, name = tenant_spellings.split(text)
    try:
        check_new_name(Namespace(database, name))
    except DocumentError as error:
        raise InvalidRequest(f"{text!r} is not the name of a collection", advice="write DATABASE.COLLECTION") from error
    return Namespace(database, name)


def require_writable(client: zkv.Client, saved: Mapping[Namespace, SavedCollection]) -> None:
    """Raise ZkvError if the client cannot create these collections, for example for lack of a right.

    The check creates empty temporary collections and drops them. Their ids are then garbage, so no restore uses them.
    """
    with CollectionWriter(client, saved).temporary():
        pass


class CollectionWriter:
    """Restores selected collections into temporary collections, and gives each its final name at the end.

    `saved` maps the name that each collection will get to its description in the backup. The caller writes the rows
    from `moved` inside the block of `temporary`, and then calls `finish`.
    """

    def __init__(self, client: zkv.Client, saved: Mapping[Namespace, SavedCollection]) -> None:
        self._client = client
        self._restores = {target: documents.new_store().restore_of(one, target) for target, one in saved.items()}

    def present(self, *, replace: bool) -> list[str]:
        """Return the target names under which the cluster already has a collection.

        Raises TableExists if there is such a collection and `replace` is false, or if a target name is that of a view.
        """
        try:
            found = [str(name) for name, one in self._restores.items() if self._run(one.replaces_one())]
        except IsView as view:
            what = f"the cluster has a view {view.view.namespace}"
            raise TableExists(what, advice="drop it, or give another name by --as") from None
        if found and not replace:
            what = f"the cluster has collections of the backup already: {', '.join(found)}"
            raise TableExists(what, advice="--replace replaces them, and --as gives another name")
        return found

    def _run[T](self, steps: Steps[T]) -> T:
        return documents.run(self._client.ask, steps)

    @contextmanager
    def temporary(self) -> Iterator[None]:
        """Create the temporary collections for the block. At its end, drop those that `finish` has not renamed."""
        try:
            for restore in self._restores.values():
                self._run(restore.begin())
            yield
        finally:
            with suppress(ZkvError):  # when the lease has expired, a gateway does it
                for restore in self._restores.values():
                    self._run(restore.abandon())

    def renew(self) -> None:
        """Renew each lease of a temporary collection that is due for renewal.

        The restore calls this regularly, because a gateway drops a temporary collection whose lease has expired.
        """
        for restore in [one for one in self._restores.values() if one.lease.is_due]:
            self._run(restore.lease.renew())

    def moved(self, piece: Content) -> Content:
        """Return the rows of a piece that belong to the selected collections, with their keys in the temporary ones.

        The piece must be one of the table `documents`.
        """
        rows = [
            structs.replace(row, key=key)
            for row in (piece.rows if isinstance(piece, Rows) else [piece.row])
            for restore in self._restores.values()
            if (key := restore.new_key(row.key)) is not None
        ]
        is_part = isinstance(piece, LargePart) and rows
        return structs.replace(piece, row=rows[0]) if is_part else Rows(piece.table, tuple(rows))

    def finish(self, *, replace: bool) -> None:
        """Give each temporary collection its final name, one after the other. Raises ZkvError.

        With `replace`, it takes the place of an existing collection with that name.
        """
        for name, restore in list(self._restores.items()):
            try:
                self.renew()
                self._run(restore.finish(replaces=replace))
            except DocumentError as error:
                raise NotPossible(f"the collection {name} is not restored: {error.what}") from error
            del self._restores[name]
