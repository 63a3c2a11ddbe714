"""The part of `--help` that describes the formats of rows."""

_TSV_HELP = (
    "key, TAB, value on each line. The value is everything after the first TAB. A newline in a row is escaped as "
    "DLE n, a TAB in a key as DLE t, and DLE as DLE DLE. DLE is the control character 0x10; terminals show \\x10."
)
FORMATS_HELP = f"""tsv: {_TSV_HELP}

csv: two columns, no header (RFC 4180). Import also reads other delimiters and, with --key, a header with any columns.
It takes values above 1 MiB only as `zkv export` writes them.

spreadsheet: csv with a byte order mark. An apostrophe and U+2060 stand before text that could become a formula, a
number or a date, and an import removes them. It has no values above 1 MiB.

xlsx: an Excel workbook. Its cells have types, so a spreadsheet shows each text unchanged.

parquet: typed columns for other tools. It needs the extra `parquet`.

jsonl: {{"key": ..., "value": ...}} on each line, or key_base64 and value_base64 for invalid UTF-8. A row with a TTL
also has "expires". Import also reads an array and, with --key, objects with any fields."""
ROWS_HELP = f"""Rows are printed as {_TSV_HELP}

For values with several lines, use --json or `zkv get`."""
