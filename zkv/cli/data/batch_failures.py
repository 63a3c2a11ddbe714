"""Tells the user of `mput`, `mget` and `delete` what has happened to each key of a batch that has failed."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from zkv.cli.render import note, print_json
from zkv.errors import ZkvError
from zkv.files.json_field import json_field

_NAMED_KEYS: Final = 5  # a message names this many keys for each outcome
_OUTCOMES: Final = {"done": "{verb}", "unknown": "perhaps {verb}", "none": "not {verb}"}  # by effect

ResultJson = Callable[[bytes, Any], dict[str, object]]


@contextmanager
def reporting_keys(verb: str, result_json: ResultJson | None) -> Iterator[None]:
    """If the block raises the error of a batch whose keys have different outcomes, report them before that error.

    `verb` describes a successful key, such as "written". With --json, `result_json` makes the object for such a key.
    """
    try:
        yield
    except ZkvError as error:
        by_effect = defaultdict[str, list[bytes]](list)
        for key, result in error.results.items():
            by_effect[result.effect if isinstance(result, ZkvError) else "done"].append(key)
        if len(by_effect) < 2:
            raise
        if result_json is not None:
            print_json([_json(key, result, result_json) for key, result in error.results.items()])
        for effect, outcome in _OUTCOMES.items():
            if keys := by_effect.get(effect):
                note(f"zkv: {len(keys):,} of {len(error.results):,} keys {outcome.format(verb=verb)}: {_named(keys)}")
        failures = [result for result in error.results.values() if isinstance(result, ZkvError)]
        cause = next((one for one in failures if type(one) is type(error)), failures[0])
        raise type(error)(cause.what, effect=error.effect, advice=error.advice) from error  # without "see `.results`"


def _json(key: bytes, result: object, result_json: ResultJson) -> dict[str, object]:
    if isinstance(result, ZkvError):
        return {**json_field("key", key), "error": result.what, "effect": result.effect}
    return result_json(key, result)


def _named(keys: list[bytes]) -> str:
    names = [key.decode(errors="backslashreplace") for key in keys[:_NAMED_KEYS]]
    return ", ".join([*names, "..."] if len(keys) > _NAMED_KEYS else names)
