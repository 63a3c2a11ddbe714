"""Coordinates of all BSON number types."""

import pytest
from bson import Decimal128

from zkv.documents.geo.points import InvalidGeometry, pair_of


@pytest.mark.parametrize("text", ["NaN", "sNaN", "Infinity", "9E+6144"])
def test_a_decimal_without_a_finite_double_is_no_coordinate(text):
    with pytest.raises(InvalidGeometry):
        pair_of([Decimal128(text), 0])
