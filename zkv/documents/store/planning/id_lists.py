"""Plans `{"_id": {"$in": [...]}}` without intervals. The keys decide that condition, so it needs no filter."""

from typing import Any

from zkv.documents.geo.near import with_near
from zkv.documents.meter import each
from zkv.documents.query.filter import PLAIN_TYPES
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.planning.special_indexes import Spec
from zkv.documents.values import encode_key, is_exact


def beside_id_list(spec: Spec) -> dict[str, Any] | None:
    """Return the other conditions of a filter that lists ordinary `_id`s, or None if the filter needs the planner."""
    condition = spec.get("_id")
    if type(condition) is not dict or len(condition) != 1 or type(ids := condition.get("$in")) is not list:
        return None
    if not 0 < len(ids) <= limits.READ_ROWS or not PLAIN_TYPES.issuperset(map(type, ids)):
        return None
    others = {path: other for path, other in each(spec.items()) if path != "_id"}
    return None if others and ("$" in "".join(others) or with_near(others)[1]) else others


def id_list_plan(collection: Collection, spec: Spec) -> Plan | None:
    """Return the only plan of `make_plans` for such a filter without a sort, hint or collation.

    Returns None if an index may be cheaper, or if a value is too long for a key.
    """
    ids = tuple(sorted(set(map(encode_key, each(spec["_id"]["$in"])))))
    if len(ids) > limits.TRIAL_ROWS and any(len(spec) > 1 or one.fields[0][0] == "_id" for one in collection.indexes):
        return None
    return Plan(ids=ids) if is_exact(max(ids, key=len)) else None
