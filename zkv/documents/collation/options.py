"""The option `collation` of queries, indexes and collections."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.collation import icu
from zkv.documents.collation.built_in_locales import ROOT, order_of
from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.types import shown, type_name

_TERTIARY: Final = 3
_LEVELS: Final = 5
_VERSION: Final = "57.1"  # drivers and tools know only that of MongoDB's ICU
_UNKNOWN_FIELD: Final = 40415
_MISSING_FIELD: Final = 40414
_DEFAULTS: Final[dict[str, Any]] = {
    "caseLevel": False,
    "caseFirst": "off",
    "strength": _TERTIARY,
    "numericOrdering": False,
    "alternate": "non-ignorable",
    "maxVariable": "punct",
    "normalization": False,
    "backwards": False,
}
_CHOICES: Final = {
    "caseFirst": ("off", "upper", "lower"),
    "alternate": ("non-ignorable", "shifted"),
    "maxVariable": ("punct", "space"),
}
_FLAGS: Final = ("caseLevel", "numericOrdering", "normalization", "backwards")
_NUMBERS: Final = ("int", "long", "double")
_ONLY_IN_ICU: Final = ("caseLevel", "caseFirst", "alternate", "backwards")


class Collation(NamedTuple):
    """A parsed collation, with everything that determines its keys.

    Fields:

    - `strength`: 1 compares only letters, 2 also accents, and 3 also case.
    - `is_numeric`: digits compare as numbers, so "2" is less than "10".
    - `order`: the name of the built-in order. It is used even if ICU is installed, so all gateways agree on the keys.
    - `normalizes`: the order of several accents on one letter does not matter.
    - `of_icu`: all options, if ICU computes the keys. It is empty for a built-in collation.
    - `is_approximate`: the keys come from `approximate_keys`. Only an old index has this, never a query.
    """

    strength: int = _TERTIARY
    is_numeric: bool = False
    order: str = ROOT
    normalizes: bool = False
    of_icu: icu.Options = ()
    is_approximate: bool = False

    def document(self, locale: str) -> dict[str, Any]:
        """Return the collation as a document with all its options and this locale, as `listIndexes` shows it."""
        own = {"strength": self.strength, "numericOrdering": self.is_numeric, "normalization": self.normalizes}
        return {"locale": locale, **_DEFAULTS, **own, **dict(self.of_icu), "version": _VERSION}


SIMPLE: Final = Collation(strength=0)  # a command compares by bytes, whatever the default of the collection is


def given_collation(given: object) -> Collation | None:
    """Parse the collation of a command. None means that it has none, so the collection's default applies.

    Raises DocumentError.
    """
    return None if given is None or given == {} else parse_collation(given) or SIMPLE


def effective(given: Collation | None, default: Collation | None) -> Collation | None:
    """Return the collation that a command uses: its own `given` one, or else the collection's `default`.

    None means that strings compare by their bytes, as it does when `given` is SIMPLE.
    """
    return default if given is None else None if given == SIMPLE else given


def parse_collation(given: object) -> Collation | None:
    """Check a client's collation document, and return its Collation. Raises DocumentError.

    The result is None, for comparison by bytes, if `given` is None, empty or has the locale "simple".
    """
    if given is None or given == {}:
        return None
    if not isinstance(given, Mapping):
        raise DocumentError("the field 'collation' must be an object", Code.TypeMismatch)
    given = {name: value for name, value in given.items() if value is not None}
    _check_fields(given)
    locale = given["locale"]
    if locale == "simple":
        return None
    options = {name: bool(given[name]) if name in _FLAGS else given[name] for name in _DEFAULTS if name in given}
    complete = {"locale": locale, **_DEFAULTS, **options}
    if _built_in_order(complete) is None:
        complete |= icu.defaults(locale) | options
        _check_combination(options, complete)
    return stored_collation(complete)


def stored_collation(document: Mapping[str, Any]) -> Collation:
    """Return the Collation for options that `Collation.document` has produced. This works without ICU."""
    strength, is_numeric = int(document["strength"]), bool(document["numericOrdering"])
    if (order := _built_in_order(document)) is not None:
        return Collation(strength, is_numeric, order, bool(document["normalization"]))
    options = {"locale": document["locale"], **{name: document[name] for name in _DEFAULTS}, "strength": strength}
    return Collation(strength, is_numeric, of_icu=tuple(options.items()))


def approximate_collation(document: Mapping[str, Any]) -> Collation:
    """Return the Collation that gives the keys of an approximate index with these stored options."""
    order = "es" if document["locale"].partition("_")[0] == "es" else ROOT
    return Collation(int(document["strength"]), bool(document["numericOrdering"]), order, is_approximate=True)


def _built_in_order(complete: Mapping[str, Any]) -> str | None:
    is_plain = complete["strength"] <= _TERTIARY and all(complete[name] == _DEFAULTS[name] for name in _ONLY_IN_ICU)
    return order_of(complete["locale"]) if is_plain else None


def _check_fields(given: Mapping[str, Any]) -> None:
    for name, value in given.items():
        if name not in _DEFAULTS and name not in ("locale", "version"):
            raise DocumentError(f"BSON field 'collation.{name}' is an unknown field.", _UNKNOWN_FIELD)
        kinds = _NUMBERS if name == "strength" else ("bool", *_NUMBERS) if name in _FLAGS else ("string",)
        if type_name(value) not in kinds:
            raise DocumentError(f"BSON field 'collation.{name}' is the wrong type", Code.TypeMismatch)
        if value not in _CHOICES.get(name, (value,)):
            raise DocumentError(f"Enumeration value {shown(value)} for field 'collation.{name}' is not a valid value.")
    if "locale" not in given:
        raise DocumentError("BSON field 'collation.locale' is missing but a required field", _MISSING_FIELD)
    if not 1 <= given.get("strength", _TERTIARY) <= _LEVELS:
        raise DocumentError("BSON field 'strength' value must be from 1 to 5", Code.BadValue)
    if given.get("version", _VERSION) != _VERSION:
        raise DocumentError(f"the version of a collation must be {_VERSION}", Code.IncompatibleCollationVersion)


def _check_combination(given: Mapping[str, Any], complete: Mapping[str, Any]) -> None:
    if given.get("backwards") and complete["strength"] == 1:
        raise DocumentError("'backwards' is invalid with 'strength' of 1 in the collation")
    if given.get("caseFirst", "off") != "off" and not complete["caseLevel"] and complete["strength"] < _TERTIARY:
        raise DocumentError("'caseFirst' is invalid unless 'caseLevel' is on or 'strength' is greater than 2")
