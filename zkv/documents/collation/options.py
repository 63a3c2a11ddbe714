"""The option `collation` of queries and indexes."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.scalars.types import shown, type_name

# Languages with the order of English, and Spanish with its letter \u00f1. Others with own letters are refused.
LANGUAGES: Final = frozenset(("af", "ca", "de", "en", "es", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "zu"))
_TERTIARY: Final = 3
_LEVELS: Final = 5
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
_SUPPORTED: Final = ("strength", "numericOrdering", "maxVariable", "normalization")


class Collation(NamedTuple):
    """Strength 1: letters without accents and case. 2: with accents. 3: with case. `is_numeric`: 2 is less than 10."""

    strength: int = _TERTIARY
    is_numeric: bool = False
    is_spanish: bool = False

    def document(self, locale: str) -> dict[str, Any]:
        """All options, as `listIndexes` returns them."""
        own = {"strength": self.strength, "numericOrdering": self.is_numeric}
        return {"locale": locale, **_DEFAULTS, **own, "version": "57.1"}


def parse_collation(given: object) -> Collation | None:
    """Return the collation; None: strings compare by their bytes. Raises DocumentError if it is not supported."""
    if given is None or given == {}:
        return None
    if not isinstance(given, Mapping):
        raise DocumentError("the field 'collation' must be an object", Code.TypeMismatch)
    for name in given:
        if name not in _DEFAULTS and name not in ("locale", "version"):
            raise DocumentError(f"BSON field 'collation.{name}' is an unknown field.", _UNKNOWN_FIELD)
    locale = given.get("locale")
    if locale is None:
        raise DocumentError("BSON field 'collation.locale' is missing but a required field", _MISSING_FIELD)
    if locale == "simple":
        return None
    if type_name(locale) != "string" or locale.partition("_")[0] not in LANGUAGES or locale == "fr_CA":
        known = ", ".join(sorted(LANGUAGES))
        raise DocumentError(f"the locale {shown(locale)} is not supported; these are: simple, {known}", 238)
    for name, default in _DEFAULTS.items():
        if name not in _SUPPORTED and given.get(name, default) != default:
            raise DocumentError(f"the collation option {name}: {shown(given[name])} is not supported", 238)
    strength = given.get("strength", _TERTIARY)
    if isinstance(strength, bool) or not isinstance(strength, int | float) or not 1 <= strength <= _LEVELS:
        raise DocumentError("BSON field 'strength' value must be from 1 to 5", Code.BadValue)
    if strength > _TERTIARY:
        raise DocumentError("a collation has strength 1, 2 or 3; 4 and 5 are not supported", Code.NotImplemented)
    return Collation(int(strength), bool(given.get("numericOrdering", False)), locale.partition("_")[0] == "es")
