"""The links of the manual, and the lengths of the README and of the path to a first app."""

import functools
import re
from pathlib import Path

from tests.docs.pages import ALL_PAGES, ROOT, name_of, prose_of

_FIRST_APP_WORDS_MAX = 4_000
_README_WORDS_MAX = 1_400


@functools.cache
def anchors_of(page: Path) -> set[str]:
    """The anchors of the headings, as GitHub and the site make them."""
    headings = re.findall(r"^#+ (.*)", prose_of(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def resolves(link: str, directory: Path, page: Path | None = None) -> bool:
    path, _, anchor = link.partition("#")
    target = directory / path if path or page is None else page
    return target.exists() and (not anchor or anchor in anchors_of(target))


def test_links_resolve() -> None:
    pages = sorted({*ALL_PAGES, *ROOT.glob("*.md")})
    links = [(page, link) for page in pages for link in re.findall(r"\]\(([^):\s]+)\)", prose_of(page))]
    assert [f"{name_of(page)}: {link}" for page, link in links if not resolves(link, page.parent, page)] == []


def test_pages_that_the_code_names_exist() -> None:
    files = [*(ROOT / "zkv").rglob("*.py"), *(ROOT / "tools").rglob("*.py"), *(ROOT / "packaging").glob("*")]
    texts = {name_of(path): path.read_text() for path in files if path.is_file()}
    links = [(name, link) for name in texts for link in re.findall(r"\bdocs/[\w/.-]+\.md(?:#[\w-]+)?", texts[name])]
    assert [f"{name}: {link}" for name, link in links if not resolves(link, ROOT)] == []


def test_one_short_page_leads_to_a_first_app() -> None:
    page = ROOT / "docs/start/getting-started.md"
    of_readme = prose_of(ROOT / "README.md").partition("## Use it in your project")[2].partition("\n## ")[0]
    of_index = prose_of(ROOT / "docs/README.md").partition("\n## ")[0]
    for text in of_readme, of_index:
        assert re.findall(r"\b(?:start|guides)/[\w-]+\.md", text) == ["start/getting-started.md"]
    assert len(page.read_text().split()) <= _FIRST_APP_WORDS_MAX  # with its code


def test_readme_is_short() -> None:
    assert len((ROOT / "README.md").read_text().split()) <= _README_WORDS_MAX  # with its code
