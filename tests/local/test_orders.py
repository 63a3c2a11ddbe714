"""The files by which `zkv up` gets its orders."""

from pathlib import Path

from zkv.local.cluster_log import LOG_FILE, OLDER_LOG_FILE
from zkv.local.orders import drop_orders


def test_start_deletes_old_orders_and_keeps_the_logs(tmp_path: Path) -> None:
    for name in ("up.17.order", "up.17.reply", "up.18.order.part", LOG_FILE, OLDER_LOG_FILE):
        (tmp_path / name).touch()
    drop_orders(tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == {LOG_FILE, OLDER_LOG_FILE}
