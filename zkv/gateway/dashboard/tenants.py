"""Lists the tenants of an app for the console, and describes one of them. The caller checks the rights."""

from functools import lru_cache
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.client.tenants.context import name_text
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.formats.tenant_spellings import combined
from zkv.documents.search.letters import lower
from zkv.documents.search.words import spelling_of
from zkv.documents.store.operations import tenant_overview
from zkv.documents.store.operations.tenant_overview import ORDERS, Ranking, Summary
from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.sources import Shown
from zkv.gateway.dashboard.texts import bytes_of, line_of
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.gateway.http.shared_result import SharedResult

OVERVIEW_AGE_S: Final = 10.0  # searches and pages within this time share one ranking of all tenants
_RANKINGS_KEPT: Final = 4


class Tenants:
    """The tenants of all apps. It keeps the last few rankings."""

    def __init__(self, client: AsyncClient) -> None:
        self._ask = client.ask
        self._ranking_of = lru_cache(_RANKINGS_KEPT)(self._new_ranking)

    async def page(self, app: str, search: str, order: str, cursor: str | None) -> Shown:
        """Return the next tenants whose names contain `search`, and the `total` of such tenants.

        The search ignores case and accents as that of documents does, and the number of spaces.
        """
        if order not in ORDERS:
            raise InvalidRequest(f"sort must be one of {', '.join(ORDERS)}")
        start, text = a.number(cursor, "the cursor") or 0, _comparable(_name_in(search))
        ranking, end = await self._ranking_of(app, order).get(), start + limits.CONSOLE_PAGE_ITEMS
        matches = (lambda one: text in _comparable(one.name)) if text else None
        found = (await run_async(self._ask, tenant_overview.read_overview(ranking, start, end, matches)))._asdict()
        items = [*map(_listed, found.pop("tenants"))]
        return {"items": items, "cursor": str(end) if end < found["total"] else None, **found}

    async def details(self, app: str, name: str) -> Shown:
        """Return the `collections` of a tenant, each with its `source`, and its `jobs`. Raises NoSuchTenant."""
        tenant = Tenant(app, name_text(_name_in(name)))
        details = await run_async(self._ask, tenant_overview.read_details(tenant))
        collections = [
            {"name": _line(one), "source": _line(combined(tenant.database, one)), "documents": count}
            for one, count in details.collections.items()
        ]
        jobs = [one._asdict() | {"queue": _line(one.queue), "task": _line(one.task)} for one in details.jobs]
        return {"tenant": _listed(details.summary), "collections": collections, "jobs": jobs}

    def _new_ranking(self, app: str, order: str) -> SharedResult[Ranking]:
        return SharedResult(lambda: run_async(self._ask, tenant_overview.read_ranking(app, order)), OVERVIEW_AGE_S)


def _listed(one: Summary) -> Shown:
    at_least = ["jobs"] if one.jobs == tenant_overview.JOBS_COUNTED_MAX else []
    return one._asdict() | {"name": _line(one.name), "at_least": at_least}


def _comparable(text: str) -> str:
    return " ".join(spelling_of(lower(text, "")).split())


def _line(name: str) -> str:
    return line_of(name.encode())


def _name_in(text: str) -> str:
    return bytes_of(text).decode(errors="surrogateescape")
