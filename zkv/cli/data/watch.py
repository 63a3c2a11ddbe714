"""The command `zkv watch`: prints the changes of keys as they happen."""

import json
from itertools import islice
from typing import Annotated

import typer

from zkv.cli import options as o
from zkv.cli.render import data_output, row_json
from zkv.cli.units import duration_option
from zkv.core.client.changefeeds.changefeed import Change
from zkv.files.formats import write_tsv


def watch(
    prefix: Annotated[str | None, typer.Argument(metavar="PREFIX", help="Print only keys with this prefix.")] = None,
    after: Annotated[
        str | None, typer.Option(metavar="CURSOR", help="Continue after a change: its cursor, from --json.")
    ] = None,
    keep: Annotated[float, duration_option(help="Keep the changes for this long, so that --after finds them.")] = 3_600,
    count: Annotated[int | None, typer.Option(help="Stop after this number of changes.", metavar="N", min=1)] = None,
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Print each change of the keys with PREFIX until Ctrl-C.

    A line is put, key and value, or delete and key, with a TAB between them. A row that has expired is a delete. The
    changes of a key are in order. With --json, a deleted row has the value null.

    Example: zkv watch user: --json
    """
    write = _json_line if as_json else _text_line
    output = data_output()
    with o.connected(address, timeout) as client:
        name = o.argument_bytes(prefix) if prefix is not None else None
        for change in islice(client.watch(name, table=table, keep_s=keep, after=after), count):
            output.write(write(change))
            output.flush()


def _text_line(change: Change) -> bytes:
    if change.value is None:
        return b"delete\t" + write_tsv(change.key, b"").removesuffix(b"\t\n") + b"\n"
    return b"put\t" + write_tsv(change.key, change.value)


def _json_line(change: Change) -> bytes:
    fields = row_json(change.key, change.value) | {"version": change.version, "cursor": change.cursor}
    return json.dumps(fields, ensure_ascii=False).encode() + b"\n"
