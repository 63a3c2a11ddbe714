"""No error shows a password, and no text of a user controls a terminal."""

import io
import json
import sys
import traceback
from concurrent.futures import Future
from contextlib import nullcontext

import pytest

import zkv
from zkv.cli import options
from zkv.cli.main import run
from zkv.core.client.operations import Receipt, VersionedValue
from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.messages import Partitioner

MISTAKES = [
    "ann:SECRET@127.0.0.1:1",
    "ann:SECRET",
    "ann:1,SECRET@127.0.0.1:1",
    "zkv://ann:SECRET127.0.0.1:1",
    "zkv://ann:1,SECRET/127.0.0.1:1",
    "zkv://ann:SECRET?@127.0.0.1:1",
    "zkv://ann%3ASECRET@127.0.0.1:1",
    "zkv://ann@SECRET:127.0.0.1:1",
    "zkv:/ann:SECRET@127.0.0.1:1",
    " ZKV://ann:SECRET@127.0.0.1:1",
    "redis://:SECRET@127.0.0.1:1",
    "127.0.0.1:1,zkv://ann:SECRET@127.0.0.1:2",
    "127.0.0.1:1?password=SECRET",
    "localhost?password=SECRET",
    "ann:SECRET\udcff@127.0.0.1:1",
]
TEXT = "a\x1b[2J\x07\r\x9b\u202e\tb\r\né".encode() + b"\x9b\xc3"


@pytest.mark.parametrize("address", MISTAKES, ids=ascii)
def test_wrong_connection_string_is_not_shown(address: str, capsys: pytest.CaptureFixture[str]) -> None:
    for given in ((address,), ([address],), ([address.encode(errors="replace")],), (address, "127.0.0.1:1")):
        with pytest.raises(zkv.InvalidRequest) as refused:
            zkv.connect(*given)
        assert "SECRET" not in "".join(traceback.format_exception(refused.value))
    assert run(["get", "k", "--address", address]) == 2
    assert "SECRET" not in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    "words", ["get k {}", "{}", "get k --timeout={}", "node --id n --data d --listen {} --join {}"]
)
def test_connection_string_in_a_wrong_place_is_not_shown(words: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(words.replace("{}", "zkv://ann:SECRET,SECRET@127.0.0.1:1").split()) != 0
    assert "SECRET" not in "".join(capsys.readouterr())


class _Client:
    def get_entry(self, key: bytes, **options: object) -> VersionedValue | None:
        value = TEXT if key == b"k" else TEXT[:-2]
        return VersionedValue(value, 1, Receipt(value, 1, 1, "n", (), True, -1)) if key.isalpha() else None

    def open(self, key: bytes, *mode: str, **options: object) -> io.BytesIO:
        return io.BytesIO(TEXT)

    def ask(self, request: object) -> Future[ScanPage]:
        page = Future[ScanPage]()
        page.set_result(ScanPage(((TEXT, 1, TEXT),), None, Partitioner.RANGE))
        return page

    def scan(self, **options: object) -> list[tuple[bytes, bytes]]:
        return [(TEXT, TEXT)]


def output_of(monkeypatch: pytest.MonkeyPatch, *words: str, is_terminal: bool) -> bytes:
    """What a command writes to stdout and stderr."""

    class Device(io.BytesIO):
        def isatty(self) -> bool:
            return is_terminal

    stream = io.TextIOWrapper(device := Device(), "utf-8", write_through=True)
    with monkeypatch.context() as patched:
        patched.setattr(options, "connected", lambda *arguments: nullcontext(_Client()))
        patched.setattr(sys, "stdout", stream)
        patched.setattr(sys, "stderr", stream)
        run([*words])
    return device.getvalue()


def test_terminal_gets_escapes_and_a_pipe_the_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    shown = "a\\x1b[2J\\x07\\x0d\\u009b\\u202e\tb\r\né\\x9b\\xc3".encode()
    assert output_of(monkeypatch, "get", "k", is_terminal=False) == TEXT + b"\n"
    assert output_of(monkeypatch, "get", "k", is_terminal=True) == shown + b"\n"
    assert output_of(monkeypatch, "get", "k", "--file", "-", is_terminal=True) == shown
    as_json = output_of(monkeypatch, "get", "text", "--json", is_terminal=True)
    assert (json.loads(as_json)["value"], b"\\u009b\\u202e" in as_json) == (TEXT[:-2].decode(), True)
    for words in (["scan"], ["export", "--format", "csv", "--without-ttls"], ["get", "\x1b[2J"]):
        text = output_of(monkeypatch, *words, is_terminal=True)
        assert (b"\\x1b[2J" in text, b"\x1b[2J" in text) == (True, False), words
