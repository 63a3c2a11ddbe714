"""The lag of a standby under writes, and the time of its promotion: `python -m tools.standby.timing`.

The lag is the age of the standby's last point, read five times a second from the coordinator. The first load is a
restore, so its time is that for which the cluster would be down without a standby.
"""

import random
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Annotated

import zkv
from tools.harness import Bench, benchmark
from zkv.backup.standby.standby import role_of

_VALUE_BYTES = 1_000
_BATCH_ROWS = 500
_TICK_S = 0.02
_LAG_S_MAX = 15
_PROMOTION_S_MAX = 20


def _key(number: int) -> bytes:
    return b"row%012d" % number


def fill(client: zkv.Client, rows: int) -> None:
    """Write so many rows with random values."""

    def write(first: int) -> None:
        client.mput({_key(one): random.randbytes(_VALUE_BYTES) for one in range(first, first + _BATCH_ROWS)})

    with ThreadPoolExecutor(4) as threads:
        for _ in threads.map(write, range(0, rows, _BATCH_ROWS), buffersize=8):
            pass


def write_steadily(client: zkv.Client, rows: int, per_s: int, ended: threading.Event) -> float:
    """Overwrite random rows at this rate, and return the rate that was reached."""
    began_s, written = time.monotonic(), 0
    while not ended.wait(_TICK_S):
        due = min(int((time.monotonic() - began_s) * per_s) - written, _BATCH_ROWS)
        client.mput({_key(random.randrange(rows)): random.randbytes(_VALUE_BYTES) for _ in range(due)})
        written += due
    return written / (time.monotonic() - began_s)


def lag_s(client: zkv.Client) -> float:
    """Return the age of the standby's last point."""
    return time.time() - role_of(client).progress.point_ms / 1_000


@benchmark
def measure(
    bench: Bench,
    megabytes: Annotated[int, "of rows with 1,000 bytes each"] = 100,
    per_s: Annotated[int, "writes a second"] = 500,
    seconds: Annotated[float, "for which the lag is read"] = 60,
    nodes: Annotated[int, "of each cluster"] = 3,
) -> None:
    """Fill the source, load the standby, read its lag under writes, and promote it."""
    source, standby, location = bench.cluster(nodes), bench.cluster(nodes), bench.directory()
    writer, reader, rows = bench.client(source), bench.client(standby), megabytes * 1_000_000 // _VALUE_BYTES
    fill(writer, rows)
    backup = bench.start(source, "backups", "follow", location, "--json", stdout=subprocess.PIPE)
    assert backup.stdout is not None
    backup.stdout.readline()
    threading.Thread(target=backup.stdout.read, daemon=True).start()
    began_s, follower = time.monotonic(), bench.start(standby, "standby", "follow", location)
    while not role_of(reader).progress.point_ms and follower.poll() is None:
        time.sleep(0.2)
    bench.log(f"the first load has taken {time.monotonic() - began_s:.1f} s")
    while lag_s(reader) > _LAG_S_MAX / 2 and follower.poll() is None:
        time.sleep(0.2)
    ended, lags_s = threading.Event(), []
    with ThreadPoolExecutor(1) as thread:
        rate, end_s = thread.submit(write_steadily, writer, rows, per_s, ended), time.monotonic() + seconds
        try:
            while time.monotonic() < end_s:
                lags_s.append(lag_s(reader))
                time.sleep(0.2)
            began_s, promotion = time.monotonic(), bench.start(standby, "standby", "promote")
            while not _serves(reader) and not promotion.poll():
                time.sleep(0.05)
            served_s = time.monotonic() - began_s
        finally:
            ended.set()
    bench.holds("the promotion succeeds", promotion.wait() == 0)
    bench.at_least("writes a second", rate.result(), 0.95 * per_s)
    bench.at_most("longest lag, s", max(lags_s), _LAG_S_MAX)
    bench.at_most("from `promote` to the first write, s", served_s, _PROMOTION_S_MAX)


def _serves(client: zkv.Client) -> bool:
    with suppress(zkv.NotServing):
        return bool(client.put("probe", ""))
    return False
