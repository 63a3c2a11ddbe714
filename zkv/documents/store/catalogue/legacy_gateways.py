"""Whether a gateway of release 0.3.0 runs. It would refuse the writes to an index in a form that it does not know.

The answer is a hint that keeps an upgrade free of errors. No stored data depends on its being current.
"""

from zkv.documents.store.catalogue.catalogue import rows_with_prefix
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.keys import GATEWAY_MARK, GATEWAY_MEMBERS, GATEWAY_ROUTERS, GATEWAYS
from zkv.documents.store.layout.requests import Steps


def has_legacy_gateway(state: StoreState) -> Steps[bool]:
    """Read the list of gateways. A transaction assumes that there is none, so that it does not depend on the list."""
    rows = [] if state.is_in_transaction else (yield from rows_with_prefix(GATEWAYS))
    kinds = GATEWAY_MEMBERS, GATEWAY_ROUTERS
    return any(key.startswith(kind) and not key.startswith(kind + GATEWAY_MARK) for key, *_ in rows for kind in kinds)
