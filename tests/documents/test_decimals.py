"""The quick conversions of Decimal128 equal those of `bson`."""

import decimal
import random
from decimal import Decimal
from typing import Any

import pytest
from bson import Decimal128

from zkv.documents.values.decimals import as_decimal, as_decimal128

COEFFICIENTS = [0, 1, 10, 1999, 2**64 - 1, 2**64, 10**33, 10**34 - 1, 10**34, 2**113 - 1]
HOSTILE = decimal.Context(prec=2, Emax=5, Emin=-5, clamp=1, traps=list(decimal.DefaultContext.traps))


def outcome(convert: Any, value: Any) -> Any:
    try:
        result = convert(value)
    except (decimal.DecimalException, ValueError) as error:
        return type(error)
    return result.bid if isinstance(result, Decimal128) else result.as_tuple()


@pytest.mark.parametrize("seed", range(2))
def test_each_bit_pattern_becomes_the_decimal_of_bson(seed: int) -> None:
    draw = random.Random(seed)
    heads = [*range(seed, 2**15, 7), *(sign << 14 | one for sign in (0, 1) for one in (0, 6176, 12287, 12288, 16383))]
    for head in heads:
        coefficient = draw.choice([draw.choice(COEFFICIENTS), draw.getrandbits(draw.randint(1, 113))])
        value = Decimal128.from_bid((head << 113 | coefficient).to_bytes(16, "little"))
        valid = Decimal128.from_bid((head << 113).to_bytes(16, "little"))  # older versions of bson fail on 35 digits
        same = valid if coefficient >= 10**34 and head & 0x3FFF < 12288 else value
        with decimal.localcontext(HOSTILE):
            assert outcome(as_decimal, value) == outcome(Decimal128.to_decimal, same), value.bid


def test_coefficient_of_35_digits_is_zero_without_bson(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Decimal128, "to_decimal")
    assert as_decimal(Decimal128.from_bid((6176 << 113 | 10**34 + 1).to_bytes(16, "little"))) == 0


def test_each_decimal_becomes_the_bits_of_bson() -> None:
    draw = random.Random(1)
    values = [Decimal(sign + one) for sign in "+-" for one in ("NaN", "sNaN", "NaN7", "Infinity", "0", "0.00")]
    for _ in range(3_000):
        coefficient = draw.choice([draw.choice(COEFFICIENTS), draw.getrandbits(draw.randint(1, 120))])
        exponent = draw.choice([-6176, 0, 6111]) + draw.choice([0, 0, 1, -1, draw.randint(-40, 40)])
        values.append(Decimal(f"{draw.choice('+-')}{coefficient}E{exponent}"))
    with decimal.localcontext(HOSTILE):
        for value in values:
            assert outcome(as_decimal128, value) == outcome(Decimal128, value), value
