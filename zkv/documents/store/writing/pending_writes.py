"""An update or delete of one document, in a form that another caller can compute and commit: see `write_queues`."""

from contextvars import copy_context
from typing import Final

from zkv.documents.callers import have_same_variables
from zkv.documents.meter import CURRENT
from zkv.documents.query import Filter
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.placement import named_bucket
from zkv.documents.store.layout.retryable_writes import Answer, OutdatedNumber, RetryableWrite, StoredRefusal
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.writing.query_shapes import Shape
from zkv.documents.store.writing.shared_commits import Sharing
from zkv.documents.store.writing.update_and_upsert_effects import Effect, Modification, effect_of
from zkv.errors import ZkvError

NEEDS_QUERY: Final[Answer] = {}  # the outcome of a write that its caller must run as a query of its own
_PATIENCE_MS: Final = 2_000  # for one step of the first write in a queue


class PendingWrite:
    """An update or delete of one document. `target` is its encoded `_id`, or the name of the `shape` of its search.

    `outcome` is None until the write has ended, and then its answer or its error. `is_taken` is true while the attempt
    of an earlier write can write it. `meter` and the context `variables` are those of its own caller. `sharing` is only
    for a placement. `computed` counts the writes that the caller has computed for its commits.
    """

    __slots__ = (
        "_awaited",
        "collection",
        "computed",
        "form",
        "gate",
        "has_left",
        "is_taken",
        "meter",
        "modification",
        "outcome",
        "retry",
        "shape",
        "sharing",
        "state",
        "statement",
        "target",
        "tenancy",
        "validates",
        "variables",
    )

    def __init__(
        self,
        target: bytes,
        modification: Modification,
        retry: RetryableWrite | None,
        statement: int,
        *,
        state: StoreState,
        shape: Shape | None = None,
    ) -> None:
        self.target = target
        self.shape = shape
        self.modification = modification
        self.retry = retry
        self.statement = statement
        self.validates = state.validates
        self.form, self.gate = state.form, state.catalogue.gate
        self.state, self.tenancy = state, state.catalogue.tenancy
        self.collection: Collection | None = None  # that of the attempt which has given the write its outcome
        self.meter = CURRENT.get()
        self.variables = copy_context()
        self.outcome: Answer | ZkvError | None = None
        self.sharing: Sharing | None = None
        self.is_taken = self.has_left = False
        self.computed = 0
        self._awaited: tuple[PendingWrite, int, int] | None = None  # the first write, its `computed`, and since when

    @property
    def names_one_id(self) -> bool:
        """Whether the filter requires one `_id`. Such a write has a `shape` only after a NEEDS_QUERY."""
        return self.shape is None or self.modification.query.only_id is not None

    def is_abandoned(self) -> bool:
        """Whether the caller has left the queue or passed its time limit."""
        return self.has_left or (self.meter is not CURRENT.get() and self.meter.must_end())

    def take(self) -> bool:
        """Set `is_taken` and return it. It stays False if the write is abandoned."""
        self.is_taken = True  # first, because a thread that leaves sets `has_left` and then reads this
        if self.is_abandoned():
            self.is_taken = False
        return self.is_taken

    def gives_up_on(self, first: "PendingWrite") -> bool:
        """Leave the queue if the thread of a model makes no progress. It may be waiting for a lock of this caller."""
        if not (first.form and first.meter.can_block):
            return False
        now_ms = self.state.environment().now_ms
        if self._awaited is None or self._awaited[:2] != (first, first.computed):
            self._awaited = first, first.computed, now_ms
        self.has_left |= now_ms - self._awaited[2] >= _PATIENCE_MS
        return self.has_left and not self.is_taken

    def may_see_otherwise(self, searcher: "PendingWrite") -> bool:
        """Whether that write's search has asked the model, which can answer otherwise for this write's caller."""
        if not searcher.meter.has_asked_model:
            return False
        has_other_thread = self.meter.can_block and self.meter is not searcher.meter
        return has_other_thread or not have_same_variables(self.variables, searcher.variables)

    def answer(self) -> Answer | None:
        """Return the answer of the ended write, or raise its error. After None, the caller must run it as a query."""
        if self.outcome is NEEDS_QUERY:
            return None
        if isinstance(self.outcome, ZkvError):
            raise self.outcome
        if self.tenancy.tenant is not None and self.collection is not None:
            self.tenancy.confirm(self.collection)
        assert self.outcome is not None
        return self.outcome

    def session_key(self, collection: Collection) -> bytes:
        """The key of the session's row that stores the outcome. It is empty if the write is not retryable.

        A repetition must find that row even if the document has moved, or another one matches by then. So the bucket
        follows from the statement alone: from its shard key, else from its `_id`, else from its session.
        """
        if self.retry is None:
            return b""
        bucket = named_bucket(collection, self.modification.query.filter) if collection.placement else None
        if bucket is None:
            bucket = collection.bucket(self.target if self.shape is None else self.retry.id.session)
        return self.retry.key(collection.roots[bucket])

    def stored_outcome(self, collection: Collection) -> Answer | ZkvError | None:
        """Return the outcome that an earlier attempt has stored, if it is known without a read.

        The result is None otherwise, and for a write that is not retryable. Errors are returned, not raised.
        """
        try:
            return self.retry.outcome(self.session_key(collection), self.statement) if self.retry is not None else None
        except (OutdatedNumber, StoredRefusal) as error:
            return error

    def effect_on(self, state: StoreState, found: Stored | None, matches: Filter) -> Effect:
        """Compute what the write does to the document that its filter `matches` has found. Raises DocumentError."""
        environment = state.environment()
        new_id = environment.new_object_id() if self.modification.is_upsert else None
        return effect_of(self.modification, found, matches, environment, new_id)
