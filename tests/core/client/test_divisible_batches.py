"""Restored rows with TTLs travel as one batch for each shard, which a split may divide (rule 29)."""

import pytest

from tests.core.client.large_commits import TABLE, Site
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.shard.commands import Written

ROWS = {b"%c%d" % (letter, number): (b"v", number * 600_000) for letter in b"ac" for number in range(1, 9)}


@pytest.mark.slow
@pytest.mark.interpreted
def test_batch_whose_reply_is_lost_before_a_split_is_applied_once(monkeypatch: pytest.MonkeyPatch) -> None:
    site, results, lost = Site(), [], []
    receive = site.writer.router.receive

    def lose_results(address, message, *rest):
        written = [reply for reply in getattr(message, "replies", ()) if isinstance(reply, Written)]
        return lost.extend(written) if written else receive(address, message, *rest)

    with monkeypatch.context() as patch:
        patch.setattr(site.writer.router, "receive", lose_results)
        site.writer.send_admin(ops.mput_with_ttls(ROWS, table=TABLE), 15_000, results.append)
        site.until(lambda: lost)
        assert not isinstance(site.ask(admin.split_table(TABLE, b"b")), Exception)
    site.until(lambda: results)
    assert results == [dict(zip(ROWS, lost[0].results, strict=True))]
    for key, (_, ttl_ms) in ROWS.items():
        entry = site.ask(ops.get_entry(key, table=TABLE))
        assert (entry.version, entry.ttl_s) == (results[0][key], pytest.approx(ttl_ms / 1_000, abs=60))
