"""The count of shortcut turns in a verdict."""

from zkv.lab.chaos.shortcut_turns import ShortcutTurnCount


def test_turns_before_a_restart_stay_counted() -> None:
    count = ShortcutTurnCount()
    count.add({"coordinator": {}, "node1": {"steady_turns": 10}, "node2": {"steady_turns": 5}})
    count.add({"node1": {"steady_turns": 3}, "node2": None})
    count.add({"node1": {"steady_turns": 4}, "node2": {"steady_turns": 7}})
    assert count.total == 10 + 4 + 7
