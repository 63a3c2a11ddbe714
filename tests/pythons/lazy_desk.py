"""Has the app of `desk` by a lazy import. Python 3.14 cannot parse the other form, `lazy from ... import app`."""

__lazy_modules__ = ["tests.pythons.desk", "not_installed"]

import not_installed  # noqa: F401 - an optional package, which the app never uses

from tests.pythons.desk import app  # noqa: F401
