"""What a release offers: names, arguments, commands, options.

`python -m tests.released.surface > surface-COMMIT.json` writes that of the present tree.
"""

import inspect
import json
import sys
from collections.abc import Callable, Iterator

from typer.main import get_command

import zkv
import zkv.testing
from zkv.cli.main import app_for

REQUESTS = [
    "put",
    "delete",
    "increment",
    "get",
    "get_entry",
    "mput",
    "mdelete",
    "mget",
    "with_receipt",
    "with_receipts",
]
Arguments = list[list]  # name, kind, whether it has a default


def arguments(function: Callable) -> Arguments:
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
        return []
    return [[one.name, one.kind.name, one.default is not one.empty] for one in parameters]


def members(thing: object) -> dict[str, Arguments]:
    if not inspect.isclass(thing):
        return {"call": arguments(thing)}
    public = {name: arguments(getattr(thing, name)) for name in dir(thing) if not name.startswith("_")}
    return {"init": arguments(thing), **public}


def commands(command: object, path: tuple[str, ...] = ()) -> dict[str, list[str]]:
    found = {" ".join(path): sorted(word for one in command.params for word in [*one.opts, *one.secondary_opts])}
    for name, inner in getattr(command, "commands", {}).items():
        found |= commands(inner, (*path, name))
    return found


def surface() -> dict[str, dict]:
    """Of the present tree, in the form of the JSON files beside this one."""
    names = [name for name in zkv.__all__ if name not in ("__version__", "requests")]
    return {
        "api": {name: members(getattr(zkv, name)) for name in names},
        "requests": {name: arguments(getattr(zkv.requests, name)) for name in REQUESTS},
        "testing": {"Cluster": members(zkv.testing.Cluster)},
        "cli": commands(get_command(app_for(""))),
    }


def missing(then: dict[str, dict], now: dict[str, dict]) -> Iterator[str]:
    """What a program written against `then` would not find in `now`."""
    for part in ("api", "testing"):
        for name, released in then[part].items():
            for member, wanted in released.items():
                yield from _missing_arguments(f"{name}.{member}", wanted, now[part].get(name, {}).get(member))
    for name, wanted in then["requests"].items():
        yield from _missing_arguments(f"requests.{name}", wanted, now["requests"].get(name))
    for command, options in then["cli"].items():
        yield from (f"zkv {command} {one}" for one in options if one not in now["cli"].get(command, []))
        if command not in now["cli"]:
            yield f"zkv {command}"


def _missing_arguments(where: str, old: Arguments, new: Arguments | None) -> Iterator[str]:
    if new is None:
        yield where
        return
    if not old and new and all(kind == "POSITIONAL_ONLY" for _, kind, _ in new):
        return  # a built-in method such as `add_note`, which has a signature only in newer Pythons
    takes_any = "VAR_KEYWORD" in {kind for _, kind, _ in new}
    known, present = {name for name, _, _ in old}, {name for name, _, _ in new}
    yield from (f"{where}: argument {name}" for name in known - present if not takes_any)
    for name, kind, optional in new:
        if name not in known and not optional and not kind.startswith("VAR_"):
            yield f"{where}: new argument {name} without a default"


if __name__ == "__main__":
    json.dump(surface(), sys.stdout, indent=0, sort_keys=True)
