"""Durations, sizes, log levels and flags, on the command line, in variables and in settings files."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer
from typer.main import get_command

from zkv.cli.declarations import command_with, declaration_of, parser_of, value_type
from zkv.cli.main import app_for, run
from zkv.cli.units import Duration, Size

# How the name, placeholder or help of an option shows that it is a duration or a size.
MEASURE = re.compile(r"\b(time|timeout|duration|long|seconds|ms|hours|ttl|size|bytes|[kmg]i?b)\b", re.IGNORECASE)
NOT_MEASURES = {"bench --rate", "scan --page-size", "restore --to", "backups verify --to", "worker --concurrency"}


def commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    yield path, command
    for name, inner in getattr(command, "commands", {}).items():
        yield from commands(inner, (*path, name))


def parsed(command: Any, option: Any, text: str) -> object:
    alone = command_with(option.name, declaration_of(command, option.name))
    return alone.make_context("zkv", [option.opts[0], text]).params[option.name]


def values(line: str) -> dict[str, object]:
    name, *words = line.split()
    return get_command(app_for(name)).commands[name].make_context(name, words).params


@pytest.mark.slow
def test_each_duration_and_size_takes_units_and_no_flag_shows_a_value(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "200")
    without_units = set()
    for path, command in commands(get_command(app_for(""))):
        assert run([*path, "--help"]) == 0
        shown = capsys.readouterr().out
        assert "bool" not in re.findall(r"<(\w+)", shown), path
        for option in command.params:
            if not option.opts[0].startswith("--") or option.is_flag:
                continue
            name = " ".join([*path, option.opts[0]])
            declaration = declaration_of(command, option.name)
            parser = parser_of(declaration)
            if isinstance(parser, Duration):
                expected = 90_000 if name.endswith("-ms") else 0.025 if path == ("sim-placement",) else 90
                assert parsed(command, option, "1.5m") == expected, name
                assert name.endswith("--keep-for") or parsed(command, option, "7") == 7, name
                assert option.default is None or parser(parser.text(option.default)) == option.default, name
                assert "A DURATION is" in shown, name
            elif isinstance(parser, Size):
                assert [parsed(command, option, text) for text in ("7", "1.5GB", "2GiB")] == [7, 15 * 10**8, 2**31]
                assert "A SIZE is" in shown, name
            else:
                is_number = value_type(declaration) in (int, float)
                if MEASURE.search(f"{option.opts[0]} {option.metavar} {option.help if is_number else ''}"):
                    without_units.add(name)
    assert without_units == NOT_MEASURES


@pytest.mark.parametrize("text", ["5", "5.", ".5e1", "+5", " 5 ", "05", "5_0e-1", "5s", "5 s", "5e0s", "5000ms"])
def test_spellings_of_five_seconds(text: str) -> None:
    assert Duration()(text) == Duration(step="s")(text) == 5


@pytest.mark.parametrize(
    ("parser", "text", "expected"),
    [
        (Duration(), "1.5ms", 0.0015),
        (Duration(least=0.001, most=600), "1ms", 0.001),
        (Duration(least=0.001, most=600), "10m", 600.0),
        (Duration(step="ms"), "0.30000000000000004", 0.1 + 0.2),
        (Duration(step="s"), "1.1h", 3_960),
        (Duration(step="s"), str(2**63 - 1), 2**63 - 1),
        (Size(), str(2**63 - 1), 2**63 - 1),
        (Size(), "1_000", 1_000),
        (Size(), "5 Mb", 5_000_000),
        (Size(), "5m", 5_000_000),
        (Size(), "2Ki", 2_048),
        (Size(), "1.1KiB", 1_126),
        (Size(), "0B", 0),
        (Size(takes_off=True), "off", 0),
    ],
)
def test_value_is_exact(parser: Duration | Size, text: str, expected: float) -> None:
    assert repr(parser(text)) == repr(expected)


@pytest.mark.parametrize("text", ["", "m", "-1", "nan", "inf m", "nan m", "1e999", "1e-999", "1,5m", "1m30", "off"])
def test_malformed_value_is_refused(text: str) -> None:
    for parser in (Duration(), Size()):
        with pytest.raises(typer.BadParameter, match="such as"):
            parser(text)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("tune --scrub-every 500ms", "a multiple of 1s"),
        ("tune --scrub-every 0.5", "a multiple of 1s"),
        ("tune --grace 0.4ms", "a multiple of 1ms"),
        ("tune --cold 1M", "a duration"),
        ("tune --cold 1e308d", "too long"),
        ("tune --split 0.0001kB", "a whole number"),
        ("tune --rate 1.5", "a whole number"),
        ("tune --timeout 11m", "at most 10m"),
        ("tune --timeout 0s", "at least 1ms"),
        ("node --slow-request-ms 0.5ms", "a multiple of 1ms"),
        ("backup place --keep-for 30", "a unit, such as 30h or 30d"),
    ],
)
def test_value_that_an_option_cannot_take_is_refused(line: str, advice: str) -> None:
    with pytest.raises(typer.BadParameter, match=advice):
        values(line)


@pytest.mark.parametrize(
    ("key", "text", "expected"),
    [
        ("block-cache", '"1.5GB"', 1_500_000_000),
        ("block-cache", "50_000_000", 50_000_000),
        ("slow-request-ms", '"2s"', 2_000),
        ("slow-request-ms", "250", 250),
        ("log-level", '"DEBUG"', "debug"),
        ("log-level", '"Warn"', "warning"),
    ],
)
def test_option_file_and_variable_agree(
    key: str, text: str, expected: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = f"node --id n1 --data {tmp_path} --listen 127.0.0.1:1 --join 127.0.0.1:2"
    name, unquoted = key.replace("-", "_"), text.strip('"')
    assert values(f"{node} --{key} {unquoted}")[name] == expected
    (tmp_path / "node.toml").write_text(f"{key} = {text}")
    assert values(f"{node} --config {tmp_path}/node.toml")[name] == expected
    monkeypatch.setenv(f"ZKV_{name.upper()}", unquoted)
    assert values(node)[name] == expected
