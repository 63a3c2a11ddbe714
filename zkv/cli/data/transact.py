"""The command `zkv transact`: executes the operations of a file in one transaction."""

import base64
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from zkv import limits
from zkv.cli import options as o
from zkv.cli.render import data_input, note, print_json
from zkv.client.transactions.blocking import Transaction
from zkv.errors import InvalidRequest

_FILE_BYTES_MAX: Final = 2 * limits.TRANSACTION_BYTES_MAX  # JSON takes more space than the rows


class _Operation(msgspec.Struct, tag_field="op", forbid_unknown_fields=True):
    """One operation of the file. It needs `key` or `key_base64`. Without `table`, the option `--table` applies."""

    key: str | None = None
    key_base64: str | None = None
    table: str | None = None


class _Put(_Operation, tag="put"):
    value: str | None = None
    value_base64: str | None = None
    if_version: int | None = None
    if_absent: bool = False
    ttl_s: float | None = None


class _Delete(_Operation, tag="delete"):
    if_version: int | None = None


class _Increment(_Operation, tag="increment"):
    by: int = 1


class _Check(_Operation, tag="check"):
    version: int | None = None


_decoder = msgspec.json.Decoder(list[_Put | _Delete | _Increment | _Check])


def transact(
    path: Annotated[str, typer.Argument(metavar="[FILE]", help="File of operations; default: stdin (`-`).")] = "-",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Execute all operations of a file together, or none of them.

    The file has a JSON object on each line, or an array of objects:

    {"op": "put", "key": "user:1", "value": "Ada", "if_absent": true}

    {"op": "increment", "key": "users", "by": 1, "table": "counters"}

    {"op": "check", "key": "config", "version": 7}

    {"op": "delete", "key": "invitation:1"}

    `put` also takes `if_version` and `ttl_s`, and `delete` takes `if_version`. `check` with version 0 requires that
    there is no such key. For other bytes than text, use `key_base64` and `value_base64`. The exit code is 1 if a
    condition does not hold.

    Example: zkv transact transfer.jsonl --table bank
    """
    operations = _read(path)
    with o.connected(address, timeout) as client, client.transaction(timeout_s=timeout) as txn:
        for number, operation in enumerate(operations, 1):
            try:
                _add(txn, operation, operation.table or table)
            except ValueError as error:
                raise InvalidRequest(f"operation {number}: {error}", advice="correct the file") from error
    print_json({"operations": len(operations)}) if as_json else note(f"{len(operations)} operations committed")


def _read(path: str) -> list[_Put | _Delete | _Increment | _Check]:
    with nullcontext(data_input()) if path == "-" else Path(path).open("rb") as source:
        text = source.read(_FILE_BYTES_MAX + 1).strip()
    if len(text) > _FILE_BYTES_MAX:
        raise InvalidRequest("the file is too large for a transaction", advice="see `zkv import --help` for many rows")
    if not text.startswith(b"["):
        text = b"[%b]" % b",".join(line for line in text.splitlines() if line.strip())
    try:
        return _decoder.decode(text)
    except ValueError as error:
        raise InvalidRequest(_explained(error), advice="see `zkv transact --help`") from error


def _explained(error: ValueError) -> str:
    """Reword an error of the JSON decoder, so that it names the number of the operation instead of a JSON path."""
    what, _, path = str(error).partition(" - at `$[")
    place, _, field = path.rstrip("`").partition("]")
    if not place.isdigit():
        return f"the file has no valid operations: {what}"
    return f"operation {int(place) + 1}: {what}" + (f" in `{field[1:]}`" if field else "")


def _add(txn: Transaction, operation: _Put | _Delete | _Increment | _Check, table: str) -> None:
    """Add one operation of the file to the transaction. Raises ValueError for a missing or invalid key or value."""
    key = _bytes("key", operation.key, operation.key_base64)
    match operation:
        case _Put():
            txn.put(
                key,
                _bytes("value", operation.value, operation.value_base64),
                table=table,
                if_version=operation.if_version,
                if_absent=operation.if_absent,
                ttl_s=operation.ttl_s,
            )
        case _Delete():
            txn.delete(key, table=table, if_version=operation.if_version)
        case _Increment():
            txn.increment(key, operation.by, table=table)
        case _Check():
            txn.check(key, table=table, version=operation.version)


def _bytes(name: str, text: str | None, encoded: str | None) -> bytes:
    if (text is None) == (encoded is None):
        raise ValueError(f"it needs either `{name}` or `{name}_base64`")
    return text.encode() if text is not None else base64.b64decode(encoded or "", validate=True)
