"""Reads and writes xlsx files. Their cells have types, so a spreadsheet neither converts a text nor runs it.

`writing` makes the file of an export. For an import, `cells` reads what the cells of a sheet mean, with the help of
`details` and `codes`, and `records` turns them into rows or documents.
"""

from typing import Final

# These properties of an export have what no cell can show.
TYPE_OF: Final = "zkv type of "  # before a title, in the name of a property
OF_ROWS: Final = "zkv keys and values"
