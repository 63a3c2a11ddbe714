"""Collations: comparing strings by the rules of a language instead of by bytes, for example ignoring case.

A collation maps each string to a key whose code points compare in the wanted order. To fold a value is to replace its
strings by their keys (`folding`). Common locales get their keys from `keys`, `table` and `built_in_locales`, and all
others from `icu`. `scopes` makes a collation current for a query. Begin with `options`, which parses a collation.
"""

from zkv.documents.collation.filters import fold_filter
from zkv.documents.collation.folding import fold, without_strings
from zkv.documents.collation.options import SIMPLE, Collation, effective, given_collation, parse_collation

__all__ = [
    "SIMPLE",
    "Collation",
    "effective",
    "fold",
    "fold_filter",
    "given_collation",
    "parse_collation",
    "without_strings",
]
