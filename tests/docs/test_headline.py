"""The README's figures are those of the manual."""

import re

import pytest

from tools import headline

PAGES = "\n".join((headline.ROOT / page).read_text() for page in headline.PAGES)
NEW_TABLE = """
| ms for one request | zkv | zkv without copies | PostgreSQL |
|---|---|---|---|
| all reads | 1,400 | 3,000 | 200 |
"""


def test_readme_has_the_figures_of_the_manual():
    assert headline.README.read_text() == headline.current_readme(), "run python -m tools.headline"


def test_a_new_figure_reaches_its_row_and_its_sentence():
    manual = headline.Manual(re.sub(r"(?m)^\| all reads \|.*\n", "", PAGES) + NEW_TABLE)
    readme = headline.with_figures(headline.README.read_text(), manual)
    assert "| a helpdesk's mix: the mean read | 1,400 ms | 200 ms |  |  |" in readme
    assert "a read takes zkv 7 times as long" in readme


def test_a_row_that_has_left_the_manual_is_named():
    manual = headline.Manual(PAGES.replace("| all reads |", "| some reads |"))
    with pytest.raises(LookupError, match="all reads"):
        headline.with_figures(headline.README.read_text(), manual)
