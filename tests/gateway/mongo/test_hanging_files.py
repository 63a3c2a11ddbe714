"""A disk that hangs or fails delays only the queries that need a temporary file."""

import asyncio
import errno
import gc
import threading
from collections.abc import Iterator
from io import BytesIO
from typing import Any

import pytest

from tests.gateway.mongo.deletions import wait_for_deletions
from tests.gateway.mongo.secured import Secured, frame
from zkv.client.documents.async_metering import run_metered
from zkv.documents.errors import Code
from zkv.documents.spilling.temporary_files import SpillFile
from zkv.documents.store.layout.parallel import at_once
from zkv.errors import Timeout
from zkv.gateway import threaded_files
from zkv.gateway.threaded_files import ThreadedFile
from zkv.net import machine

WITHIN_S = 60.0
PEOPLE = [{"_id": number, "n": -number, "text": f"{number:1000}"} for number in range(20)]
SORT = {"find": "people", "sort": {"n": -1}, "$db": "shop"}


class Disk:
    """The call with the name `hanging` waits for `may_end`, and that with the name `failing` finds the disk full."""

    def __init__(self) -> None:
        self.hanging = self.failing = ""
        self.hangs, self.may_end = threading.Event(), threading.Event()
        self.files: list[BytesIO] = []

    def call(self, name: str) -> None:
        if name == self.failing:
            raise OSError(errno.ENOSPC, "No space left on device")
        if name == self.hanging:
            assert threading.current_thread() is not threading.main_thread()
            self.hangs.set()
            self.may_end.wait(WITHIN_S)

    def create(self) -> BytesIO:
        self.call("create")
        self.files.append(File(self))
        return self.files[-1]


class File(BytesIO):
    def __init__(self, disk: Disk) -> None:
        super().__init__()
        self.disk = disk

    def write(self, content: Any, /) -> int:
        self.disk.call("write")
        return super().write(content[:5_000])

    def read(self, size: int | None = -1, /) -> bytes:
        self.disk.call("read")
        return super().read(size)

    def close(self) -> None:
        if not self.closed:
            self.disk.call("close")
        super().close()


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    disk = Disk()
    monkeypatch.setattr("zkv.documents.limits.SPILL_BYTES", 15_000)
    monkeypatch.setattr(machine, "temporary_file", disk.create)
    yield disk
    disk.hanging = disk.failing = ""
    disk.may_end.set()
    wait_for_deletions()


@pytest.mark.parametrize(("command", "call"), [(SORT, "create"), (SORT, "write"), (SORT, "read"), (SORT, "close")])
def test_another_client_is_answered(secured: Secured, disk: Disk, command: dict[str, Any], call: str) -> None:
    async def scene() -> None:
        slow = asyncio.create_task(secured.send("reader", frame(command)))
        assert await asyncio.to_thread(disk.hangs.wait, WITHIN_S)
        other = await secured.send("writer", frame({"find": "people", "filter": {"_id": 3}, "$db": "shop"}))
        assert other["cursor"]["firstBatch"] == [PEOPLE[3]]
        assert call == "close" or not slow.done()
        disk.may_end.set()
        assert (await slow)["cursor"]["firstBatch"] == PEOPLE

    secured.insert("shop.people", *PEOPLE)
    disk.hanging = call
    secured.loop.run_until_complete(scene())


@pytest.mark.parametrize("call", ["create", "write", "read"])
def test_error_of_the_disk_ends_the_query_and_deletes_its_file(secured: Secured, disk: Disk, call: str) -> None:
    secured.insert("shop.people", *PEOPLE)
    disk.failing = call
    gc.disable()  # an idle gateway would not run it
    try:
        reply = secured.run("reader", SORT)
        wait_for_deletions()
        assert (reply["code"], secured.gateways[0].temporary_files.size) == (Code.OutOfDiskSpace, 0)
        assert "No space left" in reply["errmsg"]
        assert all(file.closed for file in disk.files)
    finally:
        gc.enable()


def test_write_that_was_ended_harms_no_other_value(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    def check() -> None:
        if disk.hangs.is_set():
            raise Timeout("operation exceeded time limit")

    monkeypatch.setattr(threaded_files, "BUFFER_BYTES", 1_000)
    file = SpillFile(lambda: ThreadedFile(disk.create))
    values = ["stored" * 1_000, "buffered", "later" * 1_000]
    places = [file.write(value) for value in values[:2]]
    disk.hanging = "write"
    with pytest.raises(Timeout):
        asyncio.run(run_metered(at_once(lambda: file.write("ended" * 9_000)), asyncio.sleep, check))
    disk.may_end.set()
    places.append(file.write(values[2]))
    assert [file.read(place) for place in places] == values


def test_any_error_reaches_its_caller_and_the_thread_goes_on() -> None:
    def create() -> BytesIO:
        raise RuntimeError("no file")

    def check() -> None:
        assert "zkv-files" in [thread.name for thread in threading.enumerate()]

    broken, other = SpillFile(lambda: ThreadedFile(create)), SpillFile(lambda: ThreadedFile(BytesIO))
    with pytest.raises(RuntimeError, match="no file"):
        asyncio.run(run_metered(at_once(lambda: broken.read(broken.write(1))), asyncio.sleep, check))
    assert other.read(other.write(2)) == 2


def test_values_are_read_from_a_real_file() -> None:
    file = SpillFile(lambda: ThreadedFile(machine.temporary_file))
    values = [bytes([number]) * number**2 for number in range(200)]
    places = [file.write(value) for value in values]
    assert [file.read(place) for place in reversed(places)] == values[::-1]
