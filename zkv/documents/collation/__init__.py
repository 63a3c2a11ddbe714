"""Collations: how strings compare in another way than by their bytes, for example without regard to case."""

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
