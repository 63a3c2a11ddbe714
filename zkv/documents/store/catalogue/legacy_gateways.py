"""Finds out whether a gateway of release 0.3.0 runs, which would refuse writes to an index in a newer form.

The answer is a hint that keeps a rolling upgrade free of errors. If it is out of date, no stored data is harmed.
"""

from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.keys import GATEWAY_MARK, GATEWAY_MEMBERS, GATEWAY_ROUTERS, GATEWAYS
from zkv.documents.store.layout.requests import Steps


def has_legacy_gateway(state: StoreState) -> Steps[bool]:
    """Read the list of gateways, and return whether one is of release 0.3.0 or older.

    In a transaction the answer is False without a read, so that the list cannot cause a conflict.
    """
    rows = [] if state.is_in_transaction else (yield from rows_with_prefix(GATEWAYS))
    kinds = GATEWAY_MEMBERS, GATEWAY_ROUTERS
    return any(key.startswith(kind) and not key.startswith(kind + GATEWAY_MARK) for key, *_ in rows for kind in kinds)
