"""`rights.txt` states which users each route serves. A change of a right must change that file."""

import asyncio

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.http.memory_gateway import MemoryCluster, MemoryGateway
from tests.gateway.http.recorded_rights import RECORDED, USERS, filled
from zkv.gateway.access.access import Access
from zkv.gateway.course import service as course
from zkv.gateway.course.nodes import CourseNode
from zkv.gateway.http import service


@pytest.mark.slow
def test_routes_serve_the_recorded_users() -> None:
    access = access_of(rules_of(**USERS))

    async def served(route: str, body: str) -> str:
        users = []
        for user in ("", *USERS):
            status = (await MemoryGateway(access).send(filled(route), body.encode(), user=user)).status
            if status != (403 if user else 401):
                users.append(user or "anonymous")
        return " ".join(users)

    async def run() -> list[list[str]]:
        return [[route, body, await served(route, body)] for route, body, _ in RECORDED]

    assert asyncio.run(run()) == RECORDED


def test_each_route_is_recorded() -> None:
    declared = [*service.routes(MemoryCluster(), Access()), *course.routes(CourseNode(5001, 5001), 5001, 5001)]
    assert {route.name for route in declared} == {route.partition("?")[0] for route, _, _ in RECORDED}
