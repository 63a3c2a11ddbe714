"""Lets a sorted plan begin where the previous page of its query has ended, so that a deep page reads no more.

This only saves reads, and never adds one. The query itself leaves out each document that is not after the position.
"""

from collections.abc import Mapping
from typing import Any

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation import fold
from zkv.documents.query.sort import TIES
from zkv.documents.store.indexes.entries import KEPT_BYTES
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.text.scores import orders_ties_by_id, sorts_by_score
from zkv.documents.values.keys import encode_key, encoded_size

Position = Mapping[str, Any]  # by the path of each field of a sort, the value by which one document is sorted


def from_position(plan: Plan, sort: Mapping[str, Any], position: Position) -> Plan:
    """Return a plan that reads at least those documents of this one that are at or after the position."""
    if plan.ranked is not None and sorts_by_score(sort) and type(score := position[next(iter(sort))]) is float:
        last_id = encode_key(position[TIES]) if orders_ties_by_id(sort, is_by_bytes=False) else b""
        return plan._replace(ranked=plan.ranked._replace(after=(-score, last_id)))
    if not plan.is_sorted or plan.reader is not None:
        return plan
    if plan.scans:
        scans = [scan._replace(window=_window(scan, sort, position, reverse=plan.reverse)) for scan in plan.scans]
        return plan._replace(scans=tuple(scans))
    first = next(iter(sort))
    if first not in ("_id", TIES):  # the plan reads at most one document
        return plan
    window = _from_key(encode_key(position[first]), reverse=sort[first] == -1)
    if plan.ids is not None:
        return plan._replace(ids=tuple(filter(window.has, plan.ids)))
    ids = plan.of_ids.within(window)
    return plan._replace(ids=()) if ids is None else plan._replace(of_ids=ids)


def _window(scan: Scan, sort: Mapping[str, Any], position: Position, *, reverse: bool) -> KeyRange:
    """Return the keys of a sorted scan that can be at or after the position."""
    if scan.skipped_fields or len(scan.ranges[0].low) >= KEPT_BYTES:
        return KeyRange()
    stored, seen = scan.replaced or (b"", b"")
    key = _key_of(scan, seen + scan.ranges[0].low.removeprefix(stored), sort, position, reverse=reverse)
    if key.startswith(seen):
        return _from_key((stored + key.removeprefix(seen))[:KEPT_BYTES], reverse=reverse)
    is_passed = not seen.startswith(key) and (seen < key) != reverse  # the entries all count as one default
    return KeyRange(stored, stored) if is_passed else KeyRange()


def _key_of(scan: Scan, low: bytes, sort: Mapping[str, Any], position: Position, *, reverse: bool) -> bytes:
    """Return the key that an entry at the position has in the scan, or else a beginning of that key.

    A field that does not give the scan its order has one value in all entries. `low`, the scan's first key, has it.
    """
    index, key = scan.by, b""
    left = [path for path in sort if path != TIES]
    for path, descending in index.fields:
        size = encoded_size(low, descending=descending) if low else 0
        part, low = low[:size], low[size:]
        is_id = path == "_id" and index.collation is None and len(key) >= scan.skipped
        if is_id and left[:1] in ([], ["_id"]):
            return key + encode_key(position.get("_id", position[TIES]), descending=descending)
        if path in left:
            value = position[path] if index.collation is None else fold(position[path], index.collation)
            own = encode_key(value, descending=descending)
            gives_order = path == left[0] and (sort[path] == -1) == (descending != reverse)
            if own != part and not gives_order:
                return b""
            left.remove(path)
            part = own
        key += part
    return key if index.is_unique else key + encode_key(position["_id" if left else TIES])


def _from_key(key: bytes, *, reverse: bool) -> KeyRange:
    """Return the keys that begin with this one, and those that a scan reads later."""
    return KeyRange(high=after_prefix(key)) if reverse else KeyRange(low=key)
