"""Reads the TOML file of `--config`, for the processes and for `zkv install`. Each function raises StartError."""

import tomllib
from pathlib import Path
from typing import Any, Final

from zkv.errors import StartError

_ADVICE: Final = "correct the file"


def read_text(path: Path) -> str:
    """Return the text of the file, with Unix line ends and without a byte order mark."""
    try:
        return path.read_text(encoding="utf-8-sig")
    except OSError as error:
        raise StartError(f"{path}: {error.strerror}", advice=_ADVICE) from None
    except UnicodeDecodeError:
        raise StartError(f"{path} is not UTF-8", advice=_ADVICE) from None


def parse(path: Path, text: str) -> tuple[dict[str, Any], dict[str, dict[str, Any]]]:
    """Return the top-level keys of a text of this file, and its tables by their names."""
    try:
        keys = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise StartError(f"{path} is not TOML: {error}", advice=_ADVICE) from None
    tables = {name: keys.pop(name) for name in list(keys) if isinstance(keys[name], dict)}
    return keys, tables


def option_name(key: str) -> str:
    """Return the name of the option that a key sets, without `--`."""
    return key.replace("_", "-")
