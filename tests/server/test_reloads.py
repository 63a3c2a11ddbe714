"""SIGHUP reloads the log level and the certificate of a process."""

import logging
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.access.certificates import write_certificate
from zkv.cli.main import run
from zkv.gateway.access.certificate import Certificate
from zkv.server import reloads
from zkv.server import run as server
from zkv.server.logs import LEVEL_VARIABLE, log

NODE = ["node", "--id", "n1", "--data", "/nowhere", "--listen", "127.0.0.1:7410", "--join", "127.0.0.1:7400"]


@pytest.fixture(autouse=True)
def _own_logging(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(logging.root, "handlers", [])
    monkeypatch.delenv(LEVEL_VARIABLE, raising=False)
    level = logging.root.level
    yield
    logging.root.setLevel(level)
    log.setLevel(logging.NOTSET)


@pytest.fixture
def hang_up(caplog: pytest.LogCaptureFixture) -> Callable[[str], None]:
    """Sends SIGHUP, and waits for a text in the log."""

    def send(text: str) -> None:
        logging.root.handlers = [caplog.handler]
        signal.raise_signal(signal.SIGHUP)
        wait_until(lambda: text in caplog.text, text)

    return send


@pytest.mark.parametrize(
    ("options", "changed", "line", "level"),
    [
        ([], '[node]\nlog-level = "debug"', "the log level is debug", logging.DEBUG),
        ([], 'log-level = "error"', "the log level is error", logging.ERROR),
        ([], 'log-level = "DEBUG"', "the log level is debug", logging.DEBUG),
        ([], "", "the log level is info", logging.INFO),
        ([], 'log-level = "loud"', "the log level stays: ", logging.WARNING),
        ([], "log-level =", "is not TOML", logging.WARNING),
        (["--log-level", "error"], 'log-level = "debug"', "the log level is error", logging.ERROR),
    ],
)
def test_level_follows_the_file(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    hang_up: Callable[[str], None],
    options: list[str],
    changed: str,
    line: str,
    level: int,
) -> None:
    def serve(settings: object) -> int:
        file.write_text(changed)
        hang_up(line)
        return 0

    (file := tmp_path / "zkv.toml").write_text('log-level = "warning"')
    monkeypatch.setattr(server, "run_node", serve)
    assert run([*NODE, "--config", str(file), *options]) == 0
    assert log.getEffectiveLevel() == level


def test_certificate_is_read_at_sighup_and_a_broken_one_is_not_used(
    tmp_path: Path, hang_up: Callable[[str], None]
) -> None:
    chain, key = write_certificate(tmp_path)
    certificate = Certificate(chain, key)
    first = certificate.context()
    with reloads.reloading(lambda: "info", certificate):
        hang_up("the certificate is reloaded")
        second = certificate.context()
        chain.write_text("half of a certificate")
        hang_up("the certificate stays")
    assert first is not second is certificate.context()


def test_renewed_certificate_is_read_in_the_background_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reloads, "REFRESH_S", 0.01)
    certificate = Certificate(*write_certificate(tmp_path))
    first = certificate.context()
    write_certificate(tmp_path, "renewed.example")
    assert certificate.context() is first
    with reloads.reloading(lambda: "info", certificate):
        wait_until(lambda: certificate.context() is not first, "the new certificate is used")
