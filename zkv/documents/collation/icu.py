"""Computes collation keys with the optional library ICU, for collations that are not built in.

The keys differ between versions of ICU.
"""

from collections.abc import Mapping
from functools import cache, lru_cache
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from zkv.documents.collation.icu_limits import require_bounded
from zkv.documents.errors import Code, DocumentError

Options = tuple[tuple[str, Any], ...]  # of MongoDB, with the locale

_SWITCH: Final = {False: "OFF", True: "ON"}
# For each option, ICU's attribute and the names of its values
_ATTRIBUTES: Final[dict[str, tuple[str, Mapping[Any, str]]]] = {
    "caseLevel": ("CASE_LEVEL", _SWITCH),
    "caseFirst": ("CASE_FIRST", {"off": "OFF", "upper": "UPPER_FIRST", "lower": "LOWER_FIRST"}),
    "strength": ("STRENGTH", dict(enumerate(("PRIMARY", "SECONDARY", "TERTIARY", "QUATERNARY", "IDENTICAL"), 1))),
    "numericOrdering": ("NUMERIC_COLLATION", _SWITCH),
    "alternate": ("ALTERNATE_HANDLING", {"non-ignorable": "NON_IGNORABLE", "shifted": "SHIFTED"}),
    "normalization": ("NORMALIZATION_MODE", _SWITCH),
    "backwards": ("FRENCH_COLLATION", _SWITCH),
}
_ALIASES: Final = {"nb": "no", "nn": "no"}  # MongoDB's ICU lists these by themselves


def version() -> str:
    """Return the version of ICU. Raises DocumentError if it is not installed."""
    return str(_library().ICU_VERSION)


def defaults(locale: str) -> dict[str, Any]:
    """Return ICU's default options for the locale, such as `strength`, by MongoDB's names. Raises DocumentError."""
    icu, collator = _library(), _collator((("locale", locale),))
    found = {}
    for name, (attribute, values) in _ATTRIBUTES.items():
        own = collator.getAttribute(getattr(icu.UCollAttribute, attribute))
        found[name] = next(value for value, known in values.items() if getattr(icu.UCollAttributeValue, known) == own)
    return found


def icu_key(text: str, options: Options) -> str:
    """Return ICU's sort key for the text under these options, with one character for each byte.

    Raises DocumentError if ICU is not installed or the text would take too long.
    """
    require_bounded(text)
    key: bytes = _collator(options).getSortKey(text)
    return key.rstrip(b"\0").decode("latin-1")


@lru_cache(maxsize=64)
def _collator(options: Options) -> Any:
    icu, given = _library(), dict(options)
    name, _, variant = given["locale"].partition("@")
    is_known = _ALIASES.get(name, name) in _locales() or name in _locales()
    if not is_known or (variant and variant not in [f"collation={one}" for one in _variants()]):
        raise DocumentError(f"Field 'locale' is invalid in the collation: {given['locale'][:100]}")
    locale = icu.Locale(given["locale"])
    if given.get("maxVariable") == "space":
        locale.setKeywordValue("kv", "space")
    collator = icu.Collator.createInstance(locale)
    for option, (attribute, values) in _ATTRIBUTES.items():
        if option in given:
            value = getattr(icu.UCollAttributeValue, values[given[option]])
            collator.setAttribute(getattr(icu.UCollAttribute, attribute), value)
    return collator


@cache
def _locales() -> frozenset[str]:
    return frozenset(_library().Collator.getAvailableLocales())


@cache
def _variants() -> frozenset[str]:
    return frozenset(_library().Collator.getKeywordValues("collation"))


def _library() -> ModuleType:
    try:
        return import_module("icu")
    except ImportError:
        what = "this collation needs ICU on the gateway: pip install 'zkv[icu]'"
        raise DocumentError(what, Code.NotImplemented) from None
