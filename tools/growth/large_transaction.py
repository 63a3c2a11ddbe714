"""One transaction of 100,000 puts beside another client's gets: `python -m tools.growth.large_transaction`.

It runs once undisturbed, and once while the leader of its shard is killed. The reader is a process of its own, and
reads until all parts are applied.
"""

import threading
import time
from collections.abc import Callable

import zkv
from tools.growth.bystander import beside_gets
from tools.harness import Bench, benchmark

_TABLE = "bulk"
_TIMEOUT_S = 60
_KILL_AT = 0.4  # of the time that the undisturbed commit took
_KILLS_MAX = 5


@benchmark
def measure(bench: Bench, puts: int = 100_000, value_bytes: int = 100, shards: int = 1) -> None:
    """Commit undisturbed, and then with a kill. If a commit ends before its kill, the next has half the time."""
    client = bench.client(cluster := bench.cluster())
    client.create_table(_TABLE, shards=shards)

    def commit(prefix: bytes, before_commit: Callable[[], object] = bool) -> str:
        """Return the effect: "done", "none" or "unknown"."""
        transaction, value = client.transaction(timeout_s=_TIMEOUT_S), bytes(value_bytes)
        for number in range(puts):
            transaction.put(b"%b%08d" % (prefix, number), value, table=_TABLE)
        before_commit()
        try:
            transaction.commit()
        except zkv.ZkvError as error:
            bench.log(f"the commit failed: {error}")
            return error.effect
        return "done"

    def check(what: str, prefix: bytes, effect: str) -> None:
        rows = sum(1 for _ in client.scan(prefix=prefix, table=_TABLE))  # the scan waits until all parts are applied
        allowed = {"done": [puts], "none": [0], "unknown": [0, puts]}[effect]
        bench.holds(f"{what}: effect {effect}, {rows} rows", rows in allowed)

    with beside_gets(bench, cluster, _TABLE, b"other"):
        began_s, effect = time.monotonic(), commit(b"a")
        committed_s = time.monotonic() - began_s
        client.get(b"a%08d" % (puts - 1), table=_TABLE)
        bench.record(f"{puts} puts", {"committed_s": committed_s, "applied_s": time.monotonic() - began_s})
    bench.holds("the undisturbed commit succeeds", effect == "done")
    check("undisturbed", b"a", effect)
    for attempt in range(_KILLS_MAX):
        prefix = b"b%d" % attempt
        leader = cluster.leader_of(b"%b%08d" % (prefix, 0), _TABLE)
        kill = threading.Timer(_KILL_AT * committed_s / 2**attempt, cluster.kill, [leader])
        effect, was_amid = commit(prefix, kill.start), leader not in cluster.running()
        kill.join()
        check(f"with kill {attempt + 1}", prefix, effect)
        if was_amid:
            break
        cluster.start(leader)
        cluster.wait_until_whole()
    bench.holds(f"{leader} was killed before the commit ended", was_amid)
