"""`zkv scan`: print the rows of a table."""

import json
from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.render import data_output
from zkv.files.json_field import json_field
from zkv.files.tsv import write_tsv


def scan(
    prefix: Annotated[str | None, typer.Option(help="Return only keys with this prefix.", metavar="TEXT")] = None,
    start: Annotated[str | None, typer.Option(help="First key (range tables).", metavar="KEY")] = None,
    end: Annotated[str | None, typer.Option(help="End key, exclusive (range tables).", metavar="KEY")] = None,
    limit: Annotated[int | None, typer.Option(help="Maximum number of rows.", metavar="N", min=1)] = None,
    reverse: Annotated[bool, typer.Option("--reverse", help="Descending key order (range tables).")] = False,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
    versions: Annotated[bool, typer.Option("--versions", help="Print key, version, value.")] = False,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Print no values.")] = False,
    page_size: Annotated[
        int | None, typer.Option(help="Maximum number of rows in one reply.", metavar="N", min=1)
    ] = None,
) -> None:
    """Print the rows of a table.

    Range tables return key order, hash tables no defined order.

    Example: zkv scan --prefix user: --limit 10
    Example: zkv scan --versions --json
    """
    start_key, end_key, key_prefix = (None if text is None else o.argument_bytes(text) for text in (start, end, prefix))
    with o.connected(address, timeout) as client:
        rows = client.scan(
            start=start_key,
            end=end_key,
            prefix=key_prefix,
            limit=limit,
            reverse=reverse,
            table=table,
            page_size=page_size,
        )
        output, line = data_output(), _json_line if as_json else _tsv_line
        if versions:
            lines = (line(row.key, None if keys_only else row.value, row.version) for row in rows.with_versions())
        else:
            lines = (line(key, None if keys_only else value, None) for key, value in rows)
        output.writelines(lines)
        output.flush()


def _json_line(key: bytes, value: bytes | None, version: int | None) -> bytes:
    row: dict[str, object] = {**json_field("key", key), **({} if value is None else json_field("value", value))}
    return json.dumps(row if version is None else row | {"version": version}, ensure_ascii=False).encode() + b"\n"


def _tsv_line(key: bytes, value: bytes | None, version: int | None) -> bytes:
    if version is not None:
        value = b"%d" % version if value is None else b"%d\t%b" % (version, value)
    return write_tsv(key, b"").removesuffix(b"\t\n") + b"\n" if value is None else write_tsv(key, value)
