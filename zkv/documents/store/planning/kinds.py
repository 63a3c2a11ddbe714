"""How the kinds of indexes beside the ordinary one take part in plans: see `Index.kind`."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from zkv.documents.collation import Collation
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.planning.bounds import Hint
from zkv.documents.store.planning.geo_plans import near_plan, offer_region
from zkv.documents.store.planning.index_ranges import IndexUse
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.text_plans import text_plan
from zkv.documents.store.planning.wildcard_ranges import wildcard_offer

Spec = Mapping[str, Any]
# The ranges in which each document that matches the filter has an entry; None: the index cannot serve it.
Offer = Callable[[Index, Spec, Collation | None], IndexUse | None]
# The plan for a filter and a sort that no other plan can serve; None for other queries. Raises DocumentError.
OwnPlan = Callable[[Collection, Spec, Spec, Hint, Collation | None], Plan | None]

OFFERS: Final[Mapping[str, Offer]] = {"wildcard": wildcard_offer, "2dsphere": offer_region, "2d": offer_region}
OWN_PLANS: Final[tuple[OwnPlan, ...]] = (near_plan, text_plan)
