"""Markdown that GitHub and the site show alike."""

import re
from collections.abc import Iterable, Sequence

_CODE = re.compile(r"(`[^`]*`)")
_PAGE = re.compile(r"\bdocs/([\w/-]+\.md(?:#[\w-]+)?)")


def prose(text: str) -> str:
    """Plain text with `code`, as in a docstring. The path of a page becomes a link."""
    parts = _CODE.split(text)
    parts[::2] = [re.sub(r"[\\*]", r"\\\g<0>", part).replace("<", "&lt;") for part in parts[::2]]
    parts[::2] = [_PAGE.sub(r"[\1](../\1)", part) for part in parts[::2]]
    return "".join(parts)


def sentence(text: str) -> str:
    """The text with a capital and a full stop."""
    return prose(re.sub(r"\.?$", ".", text[:1].upper() + text[1:], count=1)) if text else ""


def names(words: Iterable[str]) -> str:
    """A list of names."""
    return ", ".join(f"`{word}`" for word in words)


def link(heading: str) -> str:
    """A link to a heading of the same page."""
    anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    return f"[{heading}](#{anchor})"


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table, or "" without rows."""
    lines = ["| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {' | '.join(titles)} |", "|" + "---|" * len(titles), *lines]) if lines else ""
