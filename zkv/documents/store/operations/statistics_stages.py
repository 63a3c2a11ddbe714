"""Checks the options of `$collStats`, and converts the sizes in statistics to the unit that `scale` asks for."""

from collections.abc import Mapping
from typing import Any, Final

from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions.evaluation import check_names
from zkv.documents.scalars.numbers import to_integer

_SIZES: Final = ("size", "dataSize", "storageSize", "indexSize", "totalIndexSize", "totalSize", "maxSize")
_UNSUPPORTED: Final = ("latencyStats", "queryExecStats")
_UNKNOWN_FIELD: Final = 40415


def stage_scale(options: Any) -> int:
    """Check the options of `$collStats`, and return `storageStats.scale`, or 1 without it. Raises DocumentError."""
    check_names(
        "$collStats", options, dict.fromkeys(("count", "storageStats", *_UNSUPPORTED), 0), 5447000, _UNKNOWN_FIELD
    )
    for name in _UNSUPPORTED:
        if name in options:
            raise DocumentError(
                f"{name} of $collStats is not supported; the command top has times", Code.NotImplemented
            )
    storage = options.get("storageStats")
    scale = to_integer(storage.get("scale", 1)) if isinstance(storage, Mapping) else 1
    if scale is None or scale < 1:
        raise DocumentError("the scale of $collStats must be an integer of at least 1")
    return scale


def scaled(stats: Mapping[str, Any], scale: int) -> dict[str, Any]:
    """Return a copy of the statistics with each size divided by `scale`, and with the field `scaleFactor`."""
    result = {name: value // scale if name in _SIZES else value for name, value in stats.items()}
    if "indexSizes" in stats:
        result["indexSizes"] = {name: size // scale for name, size in stats["indexSizes"].items()}
    return result | {"scaleFactor": scale}
