"""The README's figures are those of the manual."""

import pytest

from tools import headline

PAGES = "\n".join((headline.ROOT / page).read_text() for page in headline.PAGES)


def test_readme_has_the_figures_of_the_manual():
    assert headline.README.read_text() == headline.current_readme(), "run python -m tools.headline"


def test_a_new_figure_reaches_its_row_and_its_sentence():
    row = next(line for line in PAGES.splitlines() if line.startswith("| a list of 50 |"))
    manual = headline.Manual(PAGES.replace(row, "| a list of 50 | 1,400 | 200 | 3.5 |"))
    readme = headline.with_figures(headline.README.read_text(), manual)
    assert "| a list of 50 invoices as models | 1,400 ms |  | 200 ms | 3.5 ms |" in readme
    assert "PostgreSQL returns a list 7 times as fast" in readme


def test_a_row_that_has_left_the_manual_is_named():
    manual = headline.Manual(PAGES.replace("| a list of 50 |", "| a list of 60 |"))
    with pytest.raises(LookupError, match="a list of 50"):
        headline.with_figures(headline.README.read_text(), manual)
