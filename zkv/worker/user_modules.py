"""Imports the module that a command names, so that its apps and tasks can be found among its variables."""

import atexit
import gc
import logging
import types
from importlib import import_module
from typing import Final

_LAZY_IMPORT: Final = getattr(types, "LazyImportType", None)  # Python 3.14 has none

log = logging.getLogger("zkv.worker")


def import_whole(name: str) -> types.ModuleType:
    """Import a module, and all that it imports lazily. A lazy import may be optional, so its failure is only logged."""
    atexit.unregister(gc.freeze)  # only the collection at the exit flushes a file that the module leaves open
    module = import_module(name)
    for variable in [variable for variable, value in vars(module).copy().items() if type(value) is _LAZY_IMPORT]:
        try:
            getattr(module, variable)
        except ImportError as error:
            log.warning("the lazy import of %s in %s has failed: %s", variable, name, error)
    return module
