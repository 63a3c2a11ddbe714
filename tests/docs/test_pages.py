"""The links of the manual."""

import functools
import re
from pathlib import Path

from tests.docs.pages import ALL_PAGES, ROOT, name_of, prose_of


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
