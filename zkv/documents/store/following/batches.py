"""What a source of documents hands to the receiver that keeps a copy of them.

source.need("invoices", per_tenant=True)
source.begin()  # for each report
while True:
    batch = run(source.next_batch())
    apply(batch)  # in any thread, and for any time
    source.confirm()
    if batch.moment:
        break  # the copy shows that moment until the next batch is applied
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from zkv.core.apps.tenants.tenant import Tenant
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import Steps


class Scope(NamedTuple):
    """Whose documents a copy has, beside the app's shared ones: those of one `tenant`, of `all_tenants`, or of none.

    All tenants include those that were restored under another name only `with_copies`.
    """

    app: str
    tenant: str | None = None
    all_tenants: bool = False
    with_copies: bool = False


class Part(NamedTuple):
    """One load of one stored collection. A table of the copy has a part for each tenant that has the collection.

    The source uses each `number` once. `tenant` is None for a shared collection. The TTL indexes and the records of
    models in `collection` are current at each moment, because a change of them replaces the part.
    """

    number: int
    name: str
    tenant: str | None
    collection: Collection


class Rows(NamedTuple):
    """Changes of one part. The receiver deletes the `removed` keys that it has, and then adds the `documents`.

    Each of the `keys` identifies the document at the same position within its part. The receiver has none of them
    after that deletion, so a load removes nothing. The documents are complete BSON, and can have expired.
    """

    part: Part
    removed: Sequence[bytes]
    keys: Sequence[bytes]
    documents: Sequence[bytes]


class Moment(NamedTuple):
    """The copy has all needed collections as they were at one moment after the last `begin`.

    `now_ms` is the cluster's time of day, by which documents have expired. `tenant_id` is the ID that the tenant of the
    scope had at that moment. It is empty if there was no such tenant.
    """

    now_ms: int
    tenant_id: str = ""

    def bind(self, tenant: Tenant) -> None:
        """Bind this use of the scope's tenant. Raises NoSuchTenant if it is absent, or the use has had another."""
        if not self.tenant_id or not tenant.admits(self.tenant_id):
            raise tenant.missing(is_replaced=bool(self.tenant_id))
        tenant.bind(self.tenant_id)


class Batch(NamedTuple):
    """A bounded step of the copy. The receiver applies the fields in their order, and all of them can be empty.

    - `forgotten`: the parts whose documents it deletes.
    - `tenants`: in a scope of all tenants, whether each new or changed tenant holds its jobs. None means it is gone.
    - `rows`: at most one item for each part.
    """

    forgotten: Sequence[Part] = ()
    tenants: Mapping[str, bool | None] = {}
    rows: Sequence[Rows] = ()
    moment: Moment | None = None


class Progress(NamedTuple):
    """How many documents a source has loaded, and how many it expects in all."""

    documents: int
    total: int


class Source(Protocol):
    """Hands out the batches for one copy. It serves one caller at a time, from any thread."""

    def need(self, name: str, *, per_tenant: bool) -> None:
        """Add a collection to the copy, unless it is in it. An absent collection has no documents."""

    def release(self, name: str) -> None:
        """Take a collection out of the copy, also out of an unconfirmed batch. The receiver deletes its rows itself.

        A later `need` loads it again, while the other collections stay.
        """

    def begin(self) -> None:
        """Require that the next moment has each commit that was acknowledged before this call."""

    def next_batch(self) -> Steps[Batch]:
        """Return the next batch, or the last one again if it is not confirmed.

        The steps can fail or be abandoned at any request, and the next call goes on from there. They raise
        InvalidRequest for a view, and for a name that is shared but needed per tenant, or the reverse.
        """

    def confirm(self) -> None:
        """Note that the receiver has applied the last batch."""
