"""The command line of a benchmark. Its help is the docstring of the module, and its options are those of `measure`.

A parameter without a default is positional. `Annotated` adds the help as a string, and the choices as any other
collection. The items of a `Sequence` are separated by spaces or commas, or the option is repeated.
"""

import argparse
import inspect
import sys
from collections.abc import Callable, Collection, Sequence
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Annotated, Any, Union, get_args, get_origin

from tools.harness.bench import Bench


def benchmark[F: Callable[..., None]](measure: F) -> F:
    """Decorate the function `measure`, so that `python -m` runs it. The exit code is 1 if it misses a criterion."""
    if measure.__module__ != "__main__":
        return measure
    spec = sys.modules["__main__"].__spec__
    assert spec is not None, "run a benchmark by `python -m`"
    module = import_module(spec.name)  # under this name, other processes can import its functions and classes
    options = options_of(module, sys.argv[1:])
    with Bench.of_process() as bench:
        module.measure(bench, **options)
    sys.exit(bench.finish())


def options_of(module: ModuleType, words: Sequence[str]) -> dict[str, Any]:
    """Return the arguments that these words give the module's `measure`. Exits with the help or with an error."""
    name = module.__name__.removesuffix(".__main__")
    parser = argparse.ArgumentParser(
        f"python -m {name}", description=module.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for parameter in list(inspect.signature(module.measure).parameters.values())[1:]:
        _add(parser, parameter)
    given = vars(parser.parse_args(words)).items()
    return {key: [one for word in value for one in word] if isinstance(value, list) else value for key, value in given}


def _add(parser: argparse.ArgumentParser, parameter: inspect.Parameter) -> None:
    kind, default = parameter.annotation, parameter.default
    kind, *notes = get_args(kind) if get_origin(kind) is Annotated else (kind,)
    kind = get_args(kind)[0] if get_origin(kind) is Union else kind  # its other member is None
    choices: Collection[Any] = next((note for note in notes if not isinstance(note, str)), ())
    texts = [note if isinstance(note, str) else f"choices: {_listed(note)}" for note in notes]
    settings: dict[str, Any] = {"type": partial(_value, kind, choices)}
    if kind is bool:
        settings = {"action": "store_true"}
    elif get_origin(kind) is Sequence:
        settings = {"type": partial(_values, get_args(kind)[0], choices), "nargs": "+", "action": "extend"}
    if default is parameter.empty:
        parser.add_argument(parameter.name, help="; ".join(texts), **settings)
        return
    if default:
        texts.append(f"default: {_listed(default) if isinstance(default, tuple) else default}")
    option = "--" + parameter.name.replace("_", "-")
    parser.add_argument(option, default=argparse.SUPPRESS, help="; ".join(texts), **settings)


def _value(kind: Callable[[str], object], choices: Collection[Any], word: str) -> object:
    try:
        value = kind(word)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if choices and value not in choices:
        raise argparse.ArgumentTypeError(f"{word} is not among {_listed(choices)}")
    return value


def _values(kind: Callable[[str], object], choices: Collection[Any], word: str) -> list[object]:
    return [_value(kind, choices, one) for one in word.split(",")]


def _listed(values: Collection[Any]) -> str:
    if isinstance(values, range) and len(values) > 10:
        return f"{values[0]}, {values[1]}, ... {values[-1]}"
    return ", ".join(map(str, values))
