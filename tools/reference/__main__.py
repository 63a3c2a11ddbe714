"""Writes all generated pages."""

from tools.reference.pages import DIRECTORY, GENERATORS, page

for name in GENERATORS:
    (DIRECTORY / name).write_text(page(name))
