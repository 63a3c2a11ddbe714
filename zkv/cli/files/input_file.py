"""The file of an import: opens it, and reads its rows or documents with the module for its format."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import BinaryIO, NamedTuple

from zkv.cli.files.file_kinds import FileFormat
from zkv.cli.render import data_input, note
from zkv.errors import InvalidRequest
from zkv.files.documents import DocumentLine, Typing, read_documents
from zkv.files.formats import Format, Line, Reading, read_lines


class InputFile(NamedTuple):
    """The input, and the options that say how to read it. The libraries of xlsx and Parquet are loaded at their use."""

    path: str
    form: FileFormat
    reading: Reading
    sheet: str | None

    @property
    def has_columns(self) -> bool:
        """Whether the file is a table of cells, to whose columns an import of documents can give types."""
        return self.form not in (FileFormat.jsonl, FileFormat.parquet, FileFormat.rdb)

    @property
    def size(self) -> int | None:
        """The number of bytes, if the file is read from its first byte to its last one."""
        is_known = self.path != "-" and not self._is_binary and Path(self.path).is_file()
        return Path(self.path).stat().st_size if is_known else None

    @property
    def _is_binary(self) -> bool:
        return self.form in (FileFormat.xlsx, FileFormat.parquet)

    def check_typing(self, typing: Typing, *, has_documents: bool) -> None:
        """Raise InvalidRequest if the file has no sheets or columns for the options that name them."""
        if self.sheet is not None and self.form is not FileFormat.xlsx:
            raise InvalidRequest("--sheet applies to xlsx files", advice="leave it out, or add --format xlsx")
        if typing != Typing() and not (has_documents and self.has_columns):
            what = "--type, --null, --decimal and --text apply to csv files with --documents"
            raise InvalidRequest(what, advice="leave them out")

    def check_options(self, *, has_documents: bool) -> None:
        """Raise InvalidRequest if an option of `reading` does not apply to the format."""
        reading, has_pairs = self.reading, self.form is FileFormat.tsv and not has_documents
        if self._is_binary and (reading.delimiter, reading.encoding) != (None, None):
            raise InvalidRequest(f"the format {self.form} excludes --delimiter and --encoding", advice="leave them out")
        if has_pairs or not self.has_columns:
            advice = "leave them out" if self._is_binary else "add --format csv"
            if (reading.delimiter, reading.header, reading.fields) != (None, None, None):
                raise InvalidRequest("--fields, --delimiter and --header apply to csv files", advice=advice)
            if reading.skipped_lines:
                raise InvalidRequest("--skip-lines applies to csv files", advice=advice)
        if self.form is not FileFormat.jsonl and reading.records is not None:
            raise InvalidRequest("--records applies to JSON files", advice="add --format jsonl")
        if has_pairs and reading.key is not None:
            raise InvalidRequest("--key applies to csv and jsonl files", advice="add --format csv or --format jsonl")

    def opened(self) -> AbstractContextManager[BinaryIO]:
        """Open the file, or stdin for "-"."""
        return nullcontext(data_input()) if self.path == "-" else Path(self.path).open("rb")

    def lines(self, source: BinaryIO, streamed: Callable[[], BinaryIO]) -> Iterator[Line]:
        """Yield the rows. A format of text is read from `streamed`, which wraps the source. Raises InvalidRequest."""
        if self.form is FileFormat.xlsx:
            from zkv.files.workbooks.cells import Sheet
            from zkv.files.workbooks.records import sheet_lines

            yield from sheet_lines(Sheet(source.read(), self.sheet), self.reading)
        elif self.form is FileFormat.parquet:
            from zkv.files.parquet import parquet_lines

            yield from parquet_lines(source, self.reading.key)
        else:
            yield from read_lines(streamed(), Format(self.form), self.reading)

    def documents(self, source: BinaryIO, typing: Typing) -> AbstractContextManager[Iterator[DocumentLine]]:
        """Provide the documents, and print the decisions on columns. Raises InvalidRequest."""
        if self.form is FileFormat.xlsx:
            from zkv.files.workbooks.cells import Sheet
            from zkv.files.workbooks.records import sheet_documents

            sheet = Sheet(source.read(), self.sheet, typing.nulls)
            return nullcontext(sheet_documents(sheet, self.reading, typing, note))
        if self.form is FileFormat.parquet:
            from zkv.files.parquet import parquet_documents

            return nullcontext(parquet_documents(source, self.reading.key))
        return read_documents(source, Format(self.form), self.reading, typing, note)
