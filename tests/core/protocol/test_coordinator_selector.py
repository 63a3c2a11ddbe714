"""Selection of the coordinator: the leader, and none that is silent for so long that a node is marked down."""

from zkv import limits
from zkv.core.protocol.coordinator_selector import SILENT_MS, CoordinatorSelector, Reconnections


def test_selected_coordinator_changes_after_silence() -> None:
    selector = CoordinatorSelector(["a:1", "b:1"])
    selected = []
    for at_ms in range(0, 1_500, limits.REGISTER_MS):
        selected.append(selector.select(at_ms))
        if at_ms < 500:
            selector.reply_received("a:1")
    assert selected == ["a:1"] * 5 + ["b:1"]
    assert selector.abandoned == "a:1"
    assert SILENT_MS + limits.REGISTER_MS < limits.NODE_DOWN_MS


def test_reply_of_another_coordinator_is_ignored() -> None:
    selector = CoordinatorSelector(["a:1", "b:1"])
    selector.select(0)
    selector.reply_received("b:1")
    assert selector.select(SILENT_MS) == "b:1"


def test_redirect_selects_the_leader() -> None:
    selector = CoordinatorSelector(["a:1", "b:1"])
    selector.redirected("a:1", "c:1")
    assert selector.current == "c:1"
    selector.redirected("a:1", "b:1")
    assert selector.current == "c:1", "late redirect from a coordinator that is no longer selected"
    selector.redirected("c:1", "")
    assert selector.current == "b:1", "c knows no leader, so the next one is selected"
    selector.redirected("b:1", "b:1")
    assert selector.current == "a:1", "b does not lead, so its redirect to itself is ignored"


def test_pick_selects_only_reachable_coordinators() -> None:
    selector = CoordinatorSelector(["a:1", "b:1", "c:1"])
    assert selector.pick(["b:1", "c:1"]) == "b:1"
    assert selector.pick(["a:1", "b:1"]) == "b:1"
    assert selector.pick([]) is None


def test_new_addresses_do_not_change_the_selected_one() -> None:
    selector = CoordinatorSelector(["a:1", "b:1"])
    selector.next()
    selector.set_coordinators(["c:1", "a:1"])
    assert (selector.current, selector.addresses) == ("b:1", ["b:1", "a:1", "c:1"])


def test_replaced_coordinators_are_tried_last() -> None:
    """They may all be down. Each attempt takes more than half of the time after which a silent node is marked down."""
    selector = CoordinatorSelector(["old1:1", "old2:1", "old3:1"])
    selector.set_coordinators(["new1:1", "new2:1", "new3:1"])
    selector.redirected("old1:1", "new3:1")
    selector.set_coordinators(["new1:1", "new2:1", "new3:1"])
    selector.select(0)
    selected = [selector.select(SILENT_MS)]
    for _ in range(2):
        selector.redirected(selector.current, "")
        selected.append(selector.current)
    assert selected == ["new1:1", "new2:1", "new3:1"], "during an election, the live coordinators take turns"
    assert {*selector.addresses} > {"old1:1", "old2:1", "old3:1"}, "configured addresses are kept"


def test_stale_redirect_is_followed_by_the_next_coordinator() -> None:
    selector = CoordinatorSelector(["leader:1", "stale:1", "knows:1"])
    selector.next()
    selector.redirected("stale:1", "leader:1")
    selector.select(0)
    assert selector.select(SILENT_MS) == "knows:1"


def test_distant_coordinator_is_selected_again_when_its_reply_arrives() -> None:
    selector = CoordinatorSelector(["a:1", "b:1"])
    assert [selector.select(now_ms) for now_ms in (0, SILENT_MS)] == ["a:1", "b:1"]
    selector.reply_received("a:1")
    assert selector.select(1_000) == "a:1"


def test_each_further_connection_gets_more_time_until_a_reply() -> None:
    reconnections = Reconnections()
    replaced_ms = [now_ms for now_ms in range(0, 30_000, 250) if reconnections.is_due("a:1", now_ms)]
    assert replaced_ms == [0, 1_500, 4_500, 10_500, 18_500, 26_500]
    reconnections.reply_received("a:1")
    assert reconnections.is_due("a:1", 30_000)
