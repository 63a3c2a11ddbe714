"""The size of the manual, and its links."""

import functools
import re
from pathlib import Path

from tests.docs.pages import ALL_PAGES, PAGES, ROOT, name_of, prose_of

PAGE_WORDS_MAX = 2_000
LONG_PAGES = {
    "docs/internals/glossary.md",
    "docs/internals/protocol.md",
    "docs/internals/time-outs.md",
    "docs/reference/compatibility.md",
}


def test_each_page_is_short() -> None:
    words = {name_of(page): len(page.read_text().split()) for page in PAGES}
    assert {name: count for name, count in words.items() if count > PAGE_WORDS_MAX and name not in LONG_PAGES} == {}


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
