"""Trigonometry of decimals has their 34 digits and their range."""

from decimal import Decimal

import pytest
from bson import Decimal128

from zkv.documents.errors import DocumentError
from zkv.documents.expressions.mathematics import OPERATORS

PI, HALF_PI = "3.141592653589793238462643383279503", "1.570796326794896619231321691639751"


def calculate(name, *texts):
    return OPERATORS[name].call(*map(Decimal128, texts)).to_decimal()


@pytest.mark.parametrize(
    ("name", "operands", "expected"),
    [
        ("$sin", "1", "0.8414709848078965066525023216302990"),
        ("$cos", "1", "0.5403023058681397174009366074429766"),
        ("$tan", "1", "1.557407724654902230506974807458360"),
        ("$sinh", "1", "1.175201193643801456882381850595601"),
        ("$cosh", "1", "1.543080634815243778477905620757062"),
        ("$tanh", "1", "0.7615941559557648881194582826047936"),
        ("$asin", "1", HALF_PI),
        ("$acos", "-1", PI),
        ("$atan", "Infinity", HALF_PI),
        ("$asinh", "0.75", "0.6931471805599453094172321214581766"),
        ("$acosh", "1.25", "0.6931471805599453094172321214581766"),
        ("$atanh", "0.6", "0.6931471805599453094172321214581766"),
        ("$sin", PI, "-1.158028306006248941790250554076922E-34"),
        ("$atan2", "1E-500 1E-500", "0.7853981633974483096156608458198757"),
        ("$atan2", "Infinity Infinity", "0.7853981633974483096156608458198757"),
        ("$atan2", "-0 -0", "-" + PI),
        ("$atan2", "1 -Infinity", PI),
        ("$atan2", "-1 Infinity", "-0"),
        ("$atan2", "1 -0", HALF_PI),
        ("$atan2", "1 NaN", "NaN"),
        ("$degreesToRadians", "90", "1.570796326794896619231321691639752"),
        ("$radiansToDegrees", "1E+400", "5.729577951308232087679815481410517E+401"),
        ("$sin", "-0", "-0"),
        ("$cos", "-0", "1"),
        ("$acos", "1", "0"),
        ("$cos", "sNaN", "NaN"),
        ("$atanh", "-1", "-Infinity"),
        ("$sinh", "-1E+6000", "-Infinity"),
        ("$cosh", "-Infinity", "Infinity"),
        ("$asinh", "-Infinity", "-Infinity"),
        ("$acosh", "Infinity", "Infinity"),
        ("$tanh", "-Infinity", "-1"),
    ],
)
def test_result(name, operands, expected):
    assert str(calculate(name, *operands.split())) == expected


@pytest.mark.parametrize("name", ["$sin", "$tan", "$asin", "$atan", "$sinh", "$tanh", "$asinh", "$atanh"])
def test_a_tiny_decimal_is_not_zero(name):
    assert calculate(name, "-3E-6000") == Decimal("-3E-6000")


def test_a_huge_angle_obeys_the_formula_for_triple_angles():
    sine = calculate("$sin", "1E+6000")
    assert abs(calculate("$sin", "3E+6000") - (3 * sine - 4 * sine**3)) < Decimal("1E-25") < abs(sine)


@pytest.mark.parametrize(("name", "operand"), [("$sin", "Infinity"), ("$acos", "1.00000000000000000000000001")])
def test_an_operand_outside_the_domain_is_refused(name, operand):
    with pytest.raises(DocumentError, match="argument must be"):
        calculate(name, operand)
