"""The exceptions by which a run of commands asks for rows, and `together`, which asks for many rows at once."""

from collections.abc import Callable, Iterable

from zkv.documents.meter import NotBrief
from zkv.gateway.redis.model.large_strings import LargeString, Span
from zkv.gateway.redis.model.row_addresses import RowAddress


class Missing(Exception):
    """A run needs the pages at `addresses`, and is repeated after their load. `ahead` may be needed next."""

    def __init__(self, addresses: Iterable[RowAddress], ahead: Iterable[RowAddress] = ()) -> None:
        super().__init__()
        self.addresses = list(addresses)
        self.ahead = ahead


class MissingContent(Missing):
    """A run needs the `spans` of large strings or pages, and is repeated after they are loaded."""

    def __init__(self, spans: list[Span]) -> None:
        super().__init__(())
        self.spans = spans


class MissingDigest(Missing):
    """A run needs the hash of a large string, and is repeated after the caller has computed it."""

    def __init__(self, string: LargeString) -> None:
        super().__init__(())
        self.string = string


class UnrecordedExpiry(Missing):
    """A field has expired by this gateway's clock. The metadata row of its hash must record that first."""


class LoadFailed(Missing):
    """The load for a paused run has raised `error`. No handler may take that as the reply of its half-done command."""

    def __init__(self, error: Exception) -> None:
        super().__init__(())
        self.error = error


class MissingPage(Exception):
    """A page of this key does not exist. The key has changed since its metadata row was read, or it is damaged."""

    def __init__(self, key: bytes) -> None:
        super().__init__()
        self.key = key


class OutdatedPage(Exception):
    """A page does not fit its branch, because one of them is from a cache. The execution must be repeated."""


def together[T, R](step: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Apply `step` to each item, and return the results. If steps miss pages, one `Missing` names all of those pages.

    So the number of runs grows with the depth of a tree, and not with the number of items. After a step has missed a
    page, later steps can meet a half-done change. That does no harm, because the working set is discarded.
    """
    results: list[R] = []
    addresses: dict[RowAddress, None] = {}
    ahead: Iterable[RowAddress] = ()
    for item in items:
        try:
            results.append(step(item))
        except Exception as error:
            if type(error) is Missing:
                ahead = () if addresses else error.ahead
                addresses |= dict.fromkeys(error.addresses)
                continue
            if addresses and not isinstance(error, NotBrief):
                break
            raise
    if addresses:
        raise Missing(addresses, ahead)
    return results
