"""Migrates the documents and the indexes of one collection."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from zkv.client.migrations.backfills import Backfills
from zkv.client.migrations.declarations import DeclaredCollection
from zkv.client.migrations.forms import in_form, models_of
from zkv.client.migrations.lost_rules import ReleaseComparison, Weakened, ended_rules
from zkv.client.migrations.records import RecordsRun
from zkv.client.migrations.refusals import RefusedCalls, naive_expiries
from zkv.client.migrations.report import MigrationFinding, MigrationReport, Progress, count_in
from zkv.client.migrations.stored_names import with_own_names
from zkv.client.models.conversion import ReadChange, ReadChanges
from zkv.client.models.methods import Declaration
from zkv.client.models.records import STOP_OLD_RELEASE
from zkv.core.client.steps import Steps
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.migrations import Outcome, finder_of_ids, finders_of_existing, migrate_documents
from zkv.documents.scalars.types import shown
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.index_builds.duplicates import DuplicateFinder
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Index, Namespace

_UNKNOWN: Final = "if your code still needs this index, declare it at the top level of the module and migrate again"
_KEPT: Final = "an index has the stored value; to store the changed one, set it in a migration"
_SPLIT_TEXT: Final = "store its text in several documents"
_MISSED: Final = (
    "filters and sorts test the stored value; store the changed one by a migration, or by saving the model; "
    "for an id, insert the document again, and delete the old one through `raw`; "
    "if the value varies between reads, remove the validator, and set it where you save the model"
)


class CollectionRun:
    """Migrates or checks one collection, and adds its findings to the report."""

    def __init__(
        self, store: DocumentStore, namespace: Namespace, declared: DeclaredCollection, report: MigrationReport
    ) -> None:
        self._store = store
        self._namespace = namespace
        self._name = namespace.collection
        self._declared = declared
        self._report = report
        self._models = [one.in_database(namespace.database) if declared.per_tenant else one for one in declared.models]
        self._forms = [one.form for one in self._models]
        self._records = RecordsRun(
            store, namespace, self._models, report, old_release_stopped=declared.old_release_stopped
        )
        self._changes: dict[bytes, ReadChanges] = {}  # what `in_form` has found, for each `_id` of the page
        self._indexes = store.index_migration(namespace, declared.specs)
        self._is_weakened = False  # a problem keeps all indexes as they are

    def _text_marks(self, *, writes: bool) -> Steps[None]:
        """Record where the models read text as another type. From then on, other models store no text there."""
        writes, may_change = writes and not self._report.is_check, self._declared.old_release_stopped
        if self._forms:
            marks = self._store.renew_text_marks(self._namespace, self._forms, writes=writes, may_change=may_change)
            for path in (yield from marks):
                what = f"the unique field {path} changes between text and another type"
                self._report.problems.append(MigrationFinding("weakened", self._name, what, detail=STOP_OLD_RELEASE))
                self._is_weakened = True

    def _new_validators(self) -> Steps[None]:
        """No stored document needs to show that the old release lacks a validator: its next one can."""
        with suppress(DocumentError):  # `indexes` reports it
            for name in (yield from self._indexes.with_new_validators()):
                what = f"the unique index {name} has a new validator, so the old release could store duplicates"
                self._report.problems.append(MigrationFinding("weakened", self._name, what, detail=STOP_OLD_RELEASE))
                self._is_weakened = True

    def documents(self, progress: Progress, *, prune: bool = False) -> Steps[None]:
        """Run the migrations, and store the documents in their form. A check looks for duplicates instead."""
        store, report = self._store, self._report
        if not (yield from self._records.prepare()):
            return
        existing: Sequence[DuplicateFinder] = ()
        new: Sequence[DuplicateFinder] = ()
        rebuilt: Sequence[Index] = ()
        forms = {one.mapping.model: one.form for one in self._models if one.form.reads_text_ids}
        of_ids = {one: finder_of_ids(store) for one in forms.values()}
        yield from self._text_marks(writes=self._declared.old_release_stopped)
        if not self._declared.old_release_stopped:
            yield from self._new_validators()
        if report.is_check:
            existing = yield from finders_of_existing(store, self._namespace)
            with suppress(DocumentError):  # `indexes` reports it
                new = yield from self._indexes.duplicate_finders()
                rebuilt = yield from self._indexes.rebuilt_text_indexes()
        releases = yield from self._release_comparison(prune=prune)
        if releases.ends_languages:
            yield from self._replace_text_index(releases)
        backfills = Backfills(self._name, self._declared.migrations, self._forms)
        calls = yield from self._refused_calls()
        read, total = 0, (yield from store.count(self._namespace))

        def add_page(outcomes: Sequence[Outcome]) -> None:
            nonlocal read
            for outcome in each(outcomes):
                for finding in backfills.skipped(outcome):
                    count_in(report.problems, finding, [shown(outcome.document["_id"])])
                self._records.note(outcome.document)
                self._count_calls(calls, outcome)
                self._try_rebuilds(rebuilt, outcome.document)
                for finding in releases.misread(outcome.document) if self._count(outcome) else ():
                    self._is_weakened = True
                    count_in(report.problems, finding, [shown(outcome.document["_id"])])
                for finder in (*existing, *new):
                    self._add_to(finder, outcome.document)
                for reader, finder in of_ids.items():
                    finder.add({"_id": outcome.document["_id"], "id": reader.shown_id(outcome.document)})
            read += len(outcomes)
            progress(self._name, read, max(read, total))

        models = list({(one.mapping.model, one.mapping.times): one for one in self._models}.values())
        form, settled = partial(self._in_form, models), partial(self._with_own_names, models, moves=False)
        migrations, writes = self._declared.migrations, not report.is_check
        approve = (lambda _: None) if self._declared.old_release_stopped else releases.require_same_rules
        yield from migrate_documents(
            store, self._namespace, migrations, form, add_page, writes=writes, settled=settled, approve=approve
        )
        if writes and not self._is_weakened:
            yield from self._text_marks(writes=True)
        yield from self._records.record()
        # Without a step, they could only find a key that has moved to another document during the scan.
        if any(step.subject == self._name for step in report.steps):
            self._add_duplicates(existing, "existing unique index")
        self._add_duplicates([*new, *of_ids.values()], "unique index")

    def _refused_calls(self) -> Steps[RefusedCalls | None]:
        """Only a check looks for them, because a run could do nothing about them."""
        state = self._store._state
        collection = (yield from state.catalogue.without_view(self._namespace)) if self._report.is_check else None
        return None if collection is None else RefusedCalls(collection, self._models, state.environment().now_ms)

    def _count_calls(self, calls: RefusedCalls | None, outcome: Outcome) -> None:
        if calls is not None and outcome.rejection is None:
            for finding in calls.problems(outcome.document):
                count_in(self._report.problems, finding, [shown(outcome.document["_id"])])
            warnings = list(calls.warnings(outcome.document))
            if outcome.stored is not None and not self._declared.old_release_stopped:
                warnings += calls.of_old_release(outcome.stored, outcome.document)
            for finding in warnings:
                count_in(self._report.warnings, finding, [shown(outcome.document["_id"])])

    def _try_rebuilds(self, rebuilt: Sequence[Index], document: Document) -> None:
        """Warn of a document that a rebuild will refuse. That is no problem yet, because the old index still serves."""
        for index in rebuilt:
            try:
                entries_of(index, document)
            except DocumentError as error:
                what, detail = f"the rebuild of the index {index.name} will fail", f"{error.what}; {_SPLIT_TEXT}"
                finding = MigrationFinding("calls", self._name, what, detail=detail)
                count_in(self._report.warnings, finding, [shown(document["_id"])])

    def _replace_text_index(self, releases: ReleaseComparison) -> Steps[None]:
        """Replace an index that reads the field `language`, before the documents can get that field."""

        def add_page(outcomes: Sequence[Outcome]) -> None:
            for outcome in each(outcomes):
                for finding in releases.ended_languages(outcome.document):
                    self._is_weakened = True
                    count_in(self._report.problems, finding, [shown(outcome.document["_id"])])

        yield from migrate_documents(self._store, self._namespace, (), lambda one: one, add_page, writes=False)
        if not self._is_weakened and not self._report.is_check:
            specs = [spec for spec in self._declared.specs if "text" in spec["key"].values()]
            migration = self._store.index_migration(self._namespace, specs)
            with suppress(DocumentError):  # `indexes` reports it
                changed = (yield from migration.differences()).changed
                before, after = yield from migration.before_and_after(prune=False)
                yield from migration.apply()
                self._report.steps += self._of_indexes("replace", changed)
                self._report.warnings += ended_rules(self._name, before, after)

    def _release_comparison(self, *, prune: bool) -> Steps[ReleaseComparison]:
        with suppress(DocumentError):  # `indexes` reports it
            before, after = yield from self._indexes.before_and_after(prune=prune and self._declared.declares_indexes)
            if self._report.is_check:
                self._report.problems += naive_expiries(self._name, self._models, after)
            return ReleaseComparison(self._name, before, after, self._forms)
        return ReleaseComparison(self._name, (), (), ())

    def _in_form(self, models: Sequence[Declaration[Any]], document: Document) -> Document:
        changes = self._changes[encode({"": document["_id"]})] = {}
        return in_form(models, self._with_own_names(models, document, moves=True), changes)

    def _with_own_names(self, models: Sequence[Declaration[Any]], document: Document, *, moves: bool) -> Document:
        for one in models_of(models, document):
            document = with_own_names(one.mapping, document, moves=moves, may_change=self._declared.old_release_stopped)
        return document

    def _add_duplicates(self, finders: Sequence[DuplicateFinder], title: str) -> None:
        for finder in finders:
            count, ids = finder.result()
            if count:
                finding = MigrationFinding("duplicates", self._name, f"duplicates under the {title} {finder.name}")
                count_in(self._report.problems, finding, map(shown, ids), count)

    def indexes(self, *, prune: bool) -> Steps[None]:
        """Bring the indexes up to their declarations, and rebuild those that have an older form."""
        yield from self._declared_indexes(prune=prune)
        if self._is_weakened or self._records.is_refused:
            return
        try:
            names = yield from self._indexes.rebuild_indexes(writes=not self._report.is_check)
            self._report.steps += self._of_indexes("rebuild", names)
        except IsView:
            return
        except DocumentError as error:
            what = "an index cannot be rebuilt"
            self._report.problems.append(MigrationFinding("failed", self._name, what, detail=error.what))

    def _declared_indexes(self, *, prune: bool) -> Steps[None]:
        """Build, replace and prune the indexes. A collection that declares none, as one of dicts, keeps all."""
        if self._is_weakened or self._records.is_refused or not self._declared.declares_indexes:
            return
        report = self._report
        try:
            found = yield from self._indexes.differences()
            before, after = yield from self._indexes.before_and_after(prune=prune)
            if not report.is_check:
                yield from self._records.create(has_indexes=bool(self._declared.specs))
                yield from self._indexes.apply()
        except IsView:  # a model can read one, but it has no indexes
            return
        except DocumentError as error:  # nothing is pruned, because an old index may still enforce the unique rule
            what = "the declared indexes cannot be built"
            report.problems.append(MigrationFinding("failed", self._name, what, detail=error.what))
            return
        report.steps += self._of_indexes("build", found.missing) + self._of_indexes("replace", found.changed)
        report.warnings += ended_rules(self._name, before, after)
        yield from self._undeclared_indexes(found.undeclared, prune=prune)
        if not report.is_check:
            if found.missing or found.changed:
                yield from self._text_marks(writes=True)
            yield from self._store.renew_guard_indexes(self._namespace, self._forms, prune=prune)

    def _undeclared_indexes(self, names: list[str], *, prune: bool) -> Steps[None]:
        """An unknown index can still be in use. A unique one stays, because duplicates could keep it from a rebuild."""
        report = self._report
        unknown = {one.name: one for one in (yield from self._indexes.unknown())}
        kept = [name for name, one in unknown.items() if prune and one.is_unique]
        for name in kept:
            what, advice = f"the unique index {name} is not dropped", "otherwise drop it with `raw.drop_index`"
            report.problems.append(MigrationFinding("failed", self._name, what, detail=f"{_UNKNOWN}; {advice}"))
        if prune and not report.is_check:
            names = yield from self._indexes.prune(kept)
        for name, finding in zip(names, self._of_indexes("drop", names), strict=True):
            if name not in kept:
                finding.detail = _UNKNOWN if name in unknown else ""
                (report.steps if prune else report.undeclared).append(finding)

    def _add_to(self, finder: DuplicateFinder, document: Document) -> None:
        try:
            finder.add(document)
        except DocumentError as error:
            finding = MigrationFinding("failed", self._name, f"refused by the index {finder.name}", detail=error.what)
            count_in(self._report.problems, finding, [shown(document["_id"])])

    def _of_indexes(self, verb: str, names: Sequence[str]) -> list[MigrationFinding]:
        return [MigrationFinding("index", self._name, f"{verb} the index {name}") for name in names]

    def _count(self, outcome: Outcome) -> bool:
        """Add the findings of one document. Returns whether a read can still differ from what is stored."""

        def count(findings: list[MigrationFinding], kind: str, what: str, detail: str = "") -> None:
            finding = MigrationFinding(kind, self._name, what, detail=detail)
            count_in(findings, finding, map(shown, [outcome.document["_id"]]))

        for name in outcome.migrations:
            count(self._report.steps, "migration", f"run {name}")
        if outcome.has_new_form:
            count(self._report.steps, "form", "store in the model's form")
        changes = self._changes.pop(encode({"": outcome.document["_id"]}), {})
        for field, change in sorted(changes.items()):
            what = f"a read changes the stored value of {field}"
            if change is ReadChange.MISSED:
                count(self._report.problems, "misread", what, _MISSED)
            else:
                count(self._report.kept, "form", what, _KEPT)
        if isinstance(rejection := outcome.rejection, Weakened):
            self._is_weakened = True
            count(self._report.problems, "weakened", rejection.problem, rejection.what)
            return False
        if rejection is not None:
            kind = "invalid" if rejection.is_invalid else "failed"
            count(self._report.problems, kind, rejection.problem, rejection.what)
        return bool(changes) or rejection is not None
