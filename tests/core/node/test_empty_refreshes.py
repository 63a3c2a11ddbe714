"""A refresh of one collection without changes takes a short path, which has the reply of the general one."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.core.node.app_users import ELSEWHERE, FOREIGN, OWN, TEAM
from tests.core.node.followed_nodes import before_refresh
from tests.core.node.single_turns import TrioIo
from tests.core.node.three_nodes import SHARD
from zkv.core.node.changefeeds.change_reads import ChangeReads
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, Wanted
from zkv.core.shard.commands import Put


def is_short(leader: TrioIo, refresh: ReadSelectedChanges) -> bool:
    hosted = leader.node.host.hosted[SHARD]
    return leader.node.service.reads.changefeeds.empty_refresh(hosted, hosted.machine, refresh) is not None


def test_refresh_after_writes_of_others_is_a_shortcut_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    leader, _, refresh = before_refresh(*[Put(other + b"/d1", b"") for other in (b"0" * 16, FOREIGN, TEAM)])
    last_index = leader.replica.log.last_index
    assert leader.turn(refresh) == "shortcut"
    (page,) = leader.replies
    assert page.position > refresh.position
    monkeypatch.setattr(ChangeReads, "empty_refresh", lambda *_: None)
    assert (leader.turn(refresh), leader.replies) == ("full", [page])
    leader.trio.pass_ms(2_000)
    assert leader.replica.log.last_index == last_index


@pytest.mark.rule(96)
@pytest.mark.parametrize("key", [OWN + b"/d1", OWN + b"7/d1"])
def test_refresh_has_a_change_of_each_key_group_with_its_prefix(key: bytes) -> None:
    leader, _, refresh = before_refresh(Put(key, b""))
    leader.turn(refresh)
    assert [change[0] for change in leader.replies[0].changes] == [key]


@pytest.mark.rule(96)
@pytest.mark.parametrize("collection", [OWN, FOREIGN])
def test_only_a_prepared_write_of_its_collection_forbids_the_short_path(collection: bytes) -> None:
    leader, _, refresh = before_refresh(Put(collection + b"/d1", b""), commit=ELSEWHERE)
    assert is_short(leader, refresh) == (collection != OWN)


@pytest.mark.parametrize(
    "fields",
    [
        {"position": b""},
        {"position": position_of(0)},
        {"keep_ms": 90_000},
        {"until": 1},
        {"wanted": None},
        {"wanted": Wanted((OWN,), b"d", is_one_of_several=True)},
        {"wanted": Wanted((OWN, TEAM), b"d", is_one_of_several=False)},
    ],
)
def test_other_requests_take_the_general_path(fields: dict[str, Any]) -> None:
    leader, _, refresh = before_refresh()
    assert is_short(leader, refresh)
    assert not is_short(leader, replace(refresh, **fields))
