"""Lists how the planner uses text, geospatial and wildcard indexes.

Such an index either offers ranges, which compete with other plans, or has a plan of its own for its operator.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from zkv.documents.collation import Collation
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.planning.geo_plans import near_plan, offer_region
from zkv.documents.store.planning.index_ranges import IndexUse
from zkv.documents.store.planning.min_max import Hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.text_plans import text_plan
from zkv.documents.store.planning.wildcard_ranges import wildcard_offers

Spec = Mapping[str, Any]
# Choices of ranges, the best by its form first. Each document that matches the filter has an entry in each choice.
Offer = Callable[[Index, Spec, Collation | None], Sequence[IndexUse]]
# The plan for a filter and a sort that no other plan can serve; None for other queries. Raises DocumentError.
OwnPlan = Callable[[Collection, Spec, Spec, Hint, Collation | None], Plan | None]


def _regions(index: Index, spec: Spec, collation: Collation | None) -> Sequence[IndexUse]:
    use = offer_region(index, spec, collation)
    return () if use is None else (use,)


OFFERS: Final[Mapping[str, Offer]] = {"wildcard": wildcard_offers, "2dsphere": _regions, "2d": _regions}
OWN_PLANS: Final[tuple[OwnPlan, ...]] = (near_plan, text_plan)
