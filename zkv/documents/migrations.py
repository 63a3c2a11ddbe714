"""Runs the migrations of one collection, while other clients write to it (rule 89).

All steps that a document needs are one write, which requires the version that they were computed from. Its result needs
no further step. So a run stores no position, and can be killed, repeated, or run beside another one.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from zkv.documents.collation import effective
from zkv.documents.environment import Environment
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each
from zkv.documents.scalars.nesting_depth import check_depth
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.validators import require_valid
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.duplicates import DuplicateFinder
from zkv.documents.store.indexes.second_nulls import without_optional_nulls
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Index, Namespace
from zkv.documents.store.layout.document_size import require_size
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.writing.update_delete_many import modify_all

PAGE_DOCUMENTS = 200  # they share a commit, which another write to any of them delays
_STORING: Final = "the collection refuses the result"
Change = Callable[[Document], Document]  # it leaves its argument as it is, and raises Rejected
Approve = Callable[["Outcome"], None]  # it raises Rejected for a change that must not be stored


class Rejected(DocumentError):
    """A document must stay as it is. `problem` is the same for all such documents, and `what` is about this one."""

    def __init__(self, problem: str, what: str, *, is_invalid: bool = False) -> None:
        super().__init__(what, Code.DocumentValidationFailure)
        self.problem = problem
        self.is_invalid = is_invalid


class Migration(NamedTuple):
    """The `change` that each document needs which matches the `filter`."""

    name: str
    filter: Document
    change: Change


class Outcome(NamedTuple):
    """A document after the named `migrations` and the change to its model's form, or why it stays as it is.

    `stored` is the document before these steps, if there were any.
    """

    document: Document
    migrations: Sequence[str] = ()
    has_new_form: bool = False
    rejection: Rejected | None = None
    stored: Document | None = None


class _Rules:
    """Decides what becomes of a document, without any request."""

    def __init__(
        self,
        migrations: Sequence[Migration],
        in_form: Change,
        settled: Change,
        approve: Approve,
        collection: Collection,
    ) -> None:
        collation = effective(None, collection.collation)
        self._tests = [(one, Query(one.filter, collation=collation).compile_filter().matches) for one in migrations]
        self._in_form = in_form
        self._settled = settled
        self._approve = approve
        self._validation = collection.validation

    def outcome(self, stored: Document) -> Outcome:
        try:
            return self._migrated(stored)
        except Rejected as rejection:
            return Outcome(stored, rejection=rejection)
        except DocumentError as error:
            return Outcome(stored, rejection=Rejected(_STORING, error.what))

    def _migrated(self, stored: Document) -> Outcome:
        document = self._settled(stored)
        has_new_form = document is not stored
        done: list[Migration] = []
        while True:  # a default of the model can make a migration match
            while (migration := self._first_match(document)) is not None:
                if migration in done:
                    advice = "narrow the filter, or let the function change what the filter tests"
                    raise Rejected(f"the result of {migration.name} still matches its filter", advice)
                document = _changed(migration, document)
                done.append(migration)
            before, document = document, self._in_form(document)
            has_new_form = has_new_form or (document is not before and encode(document) != encode(before))
            if self._first_match(document) is None:
                break
        if not done and not has_new_form:
            return Outcome(document)
        check_depth(document)
        require_size(encode(document))
        require_valid(self._validation, stored, document)
        outcome = Outcome(document, [one.name for one in done], has_new_form, stored=stored)
        self._approve(outcome)
        return outcome

    def _first_match(self, document: Document) -> Migration | None:
        return next((migration for migration, matches in self._tests if matches(document)), None)


def _changed(migration: Migration, document: Document) -> Document:
    identity = {"_id": document["_id"]}
    result = identity | migration.change(document)
    if encode({"_id": result["_id"]}) != encode(identity):
        raise Rejected(f"{migration.name} changes the _id", "insert a new document and delete the old one instead")
    return result


class _PageUpdate:
    """The update of one page. `outcomes` has those of its documents, by their BSON at the time of the scan."""

    is_replacement = False

    def __init__(self, rules: _Rules, outcomes: dict[bytes, Outcome]) -> None:
        self._rules = rules
        self.outcomes = outcomes

    def apply(
        self, document: Document, environment: Environment, *, position: int | None = None, is_insert: bool = False
    ) -> Document:
        outcome = self.outcomes.get(encode(document)) or self._rules.outcome(document)
        if outcome.rejection is not None:
            raise outcome.rejection
        return outcome.document

    def targets(self, document: Document, position: int | None) -> None:
        return None


def migrate_documents(
    store: DocumentStore,
    namespace: Namespace,
    migrations: Sequence[Migration],
    in_form: Change,
    report: Callable[[Sequence[Outcome]], None],
    *,
    writes: bool,
    settled: Change = lambda document: document,
    approve: Approve = lambda _: None,
) -> Steps[None]:
    """Read all documents, and `report` the outcomes of each page. Only with `writes` are they stored before.

    A document passes `settled`, then its migrations, and then `in_form`. A changed one then passes `approve`.
    """
    state = store._state
    collection = yield from state.catalogue.without_view(namespace)
    if collection is None:
        return
    rules = _Rules(migrations, in_form, settled, approve, collection)
    scan = Matches(state, namespace, Query())
    while not scan.is_finished:
        page = yield from scan.next_page(PAGE_DOCUMENTS)
        outcomes = {one.row.value: rules.outcome(one.document) for one in each(page)}
        changed = [content for content, one in outcomes.items() if one.migrations or one.has_new_form]
        if writes and changed:
            yield from _store(state, namespace, _PageUpdate(rules, outcomes), changed)
        report(list(outcomes.values()))


def finders_of_existing(store: DocumentStore, namespace: Namespace) -> Steps[list[DuplicateFinder]]:
    """Return a finder for each unique index of the collection. Each can refuse a result, even if it is undeclared."""
    collection = yield from store._state.catalogue.without_view(namespace)
    if collection is None:
        return []
    finders = []
    for index in collection.ready_indexes:
        if index.is_unique:
            rule = yield from without_optional_nulls(collection, index)
            finders.append(DuplicateFinder(rule, store._state.required_disk))
    return finders


def finder_of_ids(store: DocumentStore) -> DuplicateFinder:
    """Return a finder for `_id`s that a model reads as equal. It takes documents with that value in `id`."""
    return DuplicateFinder(Index(0, ID_INDEX, (("id", False),), {}), store._state.required_disk)


def _store(state: StoreState, namespace: Namespace, update: _PageUpdate, changed: list[bytes]) -> Steps[None]:
    """Update the `changed` documents of a page. Each one that is refused gets a rejection as its outcome."""
    ids = [update.outcomes[content].document["_id"] for content in changed]
    try:
        yield from modify_all(state, namespace, Query({"_id": {"$in": ids}}), update)
    except DocumentError as error:
        if len(changed) == 1:
            rejection = error if isinstance(error, Rejected) else Rejected(_STORING, error.what)
            update.outcomes[changed[0]] = Outcome(decode(changed[0]), rejection=rejection)
            return
        for content in changed:
            yield from _store(state, namespace, update, [content])
