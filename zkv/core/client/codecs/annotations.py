"""Reads the annotations of users' functions and classes, which can name types that do not exist yet, or never do.

Python evaluates all annotations of an object at the first read, and fails if one name is missing. These functions
return a ForwardRef for such a name. `typing.get_type_hints` evaluates it like an annotation in quotes.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from typing import Any


def annotations_of(owner: Callable[..., Any]) -> dict[str, Any]:
    """Return the annotations of a function, or those of a class without its bases."""
    return get_annotations(owner, format=Format.FORWARDREF)


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the signature. Raises TypeError or ValueError if the callable has none."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
