"""Commit times as a client of real processes sees them."""

import time

import pytest

from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.core.commit_times import is_partial, wall_ms_at

pytestmark = pytest.mark.cluster
TABLE = "documents"


def opened(client, since=0):
    feed = Changefeed(TABLE, prefix=None, keep_s=60, after=None, times=True, since=since)
    client.ask(feed.start_request()).result()
    assert feed.is_timed
    return feed


def merged(client, feed, count):
    """Return the times and keys of the next changes, once all shards are resolved that far."""
    found = []
    while len(found) < count or feed.resolved < max(found)[0]:
        resolved, until = feed.resolved, max(found)[0] if len(found) >= count else 0
        changes = client.ask(feed.next_request(until=until)).result().changes
        assert changes or until
        assert all(change.time > resolved for change in changes)
        found += [(change.time, change.key) for change in changes if change.time >= feed.since]
    return sorted(found)


@pytest.mark.rule(95)
def test_writes_and_transactions_keep_their_order_and_times_over_a_failover(zkv_cluster):
    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table(TABLE, "range", splits=["m"])
        feed, keys = opened(client), []
        for number in range(6):
            keys += [b"%c%d" % (letter, number) for letter in b"zabn"]
            client.put(keys[-4], "", table=TABLE)
            client.put(keys[-3], "", table=TABLE)
            with client.transaction() as transaction:
                transaction.put(keys[-2], "", table=TABLE)
                transaction.put(keys[-1], "", table=TABLE)
                if number % 2:
                    transaction.put(f"its shard commits {number}", "")  # the last key can still be locked
            if number == 2:
                zkv_cluster.kill(zkv_cluster.leader_of("z", TABLE))
        changes = merged(client, feed, len(keys))
        times = [one for one, _ in changes]
        assert [key for _, key in changes] == keys
        assert times[2::4] == times[3::4]
        assert not any(map(is_partial, times))
        assert abs(wall_ms_at(times[-1]) / 1_000 - time.time()) < 600
        assert merged(client, opened(client, times[13]), len(keys) - 13) == changes[13:]
