"""Reads and writes the files of `zkv import` and `zkv export`: rows and documents as tsv, csv or JSON.

Begin with `formats`, which chooses among `tsv`, `csv_file` and `json_file`. Each of them yields the `Line`s of `row`,
and `loader` writes those to a table. `documents` does the same conversions for collections. An export of rows restores
exactly the same bytes when it is imported. For a file from another program, `encoding`, `csv_layout` and `column_types`
infer how to read it, and ask for an option where the file is ambiguous. `workbooks` and `parquet` have the formats
whose cells have types.
"""
