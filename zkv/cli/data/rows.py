"""Commands that read and write keys: put, append, get, delete, incr, mput, mget."""

from contextlib import AbstractContextManager, nullcontext
from io import BytesIO
from pathlib import Path
from shutil import copyfileobj
from typing import Annotated, BinaryIO

import typer

import zkv
from zkv import limits
from zkv.cli import options as o
from zkv.cli.data.batch_failures import reporting_keys
from zkv.cli.render import data_input, data_output, note, print_bytes, print_json, row_json
from zkv.cli.units import duration_option
from zkv.core.client import operations
from zkv.core.shard.key_layout import VERSION_BYTES
from zkv.errors import ConditionFailed, InvalidRequest
from zkv.files.json_field import json_field

KeyArgument = Annotated[str, typer.Argument(metavar="KEY", help="Key.")]


def put(
    key: KeyArgument,
    value: Annotated[str | None, typer.Argument(metavar="VALUE", help="Value.")] = None,
    file: Annotated[Path | None, typer.Option(help="Read the value from a file (`-`: stdin).", metavar="PATH")] = None,
    if_version: Annotated[int | None, typer.Option(help="Apply only if the key has this version.", metavar="N")] = None,
    if_absent: Annotated[bool, typer.Option("--if-absent", help="Apply only if the key does not exist.")] = False,
    ttl: Annotated[float | None, duration_option(help="Delete the key after this time.")] = None,
    w: o.WriteOption = "majority",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Set KEY to VALUE and print the new version.

    If KEY or VALUE begins with -, put `--` before them.

    Example: zkv put user:42 Ada --if-absent
    Example: zkv put -- balance -5
    Example: printf hi | zkv put greeting --file -
    """
    if (value is None) == (file is None):
        raise InvalidRequest("put takes either VALUE or --file", advice="`--file -` stores all bytes of stdin")
    name = o.argument_bytes(key)
    opened = _opened(file) if file is not None else BytesIO(o.argument_bytes(value or ""))
    with opened as source, o.connected(address, timeout) as client:
        with client.open(name, "wb", table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl) as target:
            copyfileobj(source, target, limits.PIECE_BYTES)
        version = target.version
    print_json({"version": version}) if as_json else print(version)


def append(
    prefix: Annotated[str, typer.Argument(metavar="PREFIX", help="Beginning of the new key, with the delimiter.")],
    value: Annotated[str, typer.Argument(metavar="VALUE", help="Value.")],
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Store VALUE under a new key below PREFIX and print its version.

    The key is PREFIX and the version, as 8 bytes. So a scan returns the values in the order in which they were stored.
    The table must be a range table with a delimiter.

    Example: zkv table create logs --partitioner range --delimiter /
    Example: zkv append user7/ "added sku1" --table logs
    """
    with o.connected(address, timeout) as client:
        key = client.append(o.argument_bytes(prefix), o.argument_bytes(value), table=table)
    version = int.from_bytes(key[-VERSION_BYTES:], "big")
    print_json(json_field("key", key) | {"version": version}) if as_json else print(version)


def get(
    key: KeyArgument,
    file: Annotated[
        Path | None, typer.Option(help="Write the value to a file, without a newline (`-`: stdout).", metavar="PATH")
    ] = None,
    r: o.ReadOption = "linearizable",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Print the value of KEY.

    The exit code is 3 if the key does not exist.

    Example: zkv get user:42 --json
    Example: zkv get photo --file photo.png
    """
    if file is not None and as_json:
        raise InvalidRequest("--file and --json exclude each other")
    name = o.argument_bytes(key)
    with o.connected(address, timeout) as client:
        if file is not None:
            _get_file(client, name, file, table, r)
            return
        entry = client.get_entry(name, table=table, r=r)
    if entry is None:
        raise _no_such_key([name])
    if as_json:
        receipt = entry.receipt
        source = {"version": entry.version, "shard": receipt.shard, "node": receipt.node}
        ttl = {"ttl_s": entry.ttl_s} if entry.ttl_s is not None else {}
        print_json(row_json(name, entry.value) | source | ttl | ({"stale_ms": receipt.stale_ms} if r == "any" else {}))
    else:
        print_bytes(entry.value)


def delete(
    keys: Annotated[list[str] | None, typer.Argument(metavar="KEY...", help="Keys.", show_default=False)] = None,
    prefix: Annotated[str | None, typer.Option(help="Delete all keys with this prefix.", metavar="TEXT")] = None,
    yes: o.YesOption = False,
    if_version: Annotated[int | None, typer.Option(help="Apply only if the key has this version.", metavar="N")] = None,
    w: o.WriteOption = "majority",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Delete one or more keys.

    Several keys are not deleted atomically. The exit code is 3 if a key did not exist.

    With --w below a majority, the reply does not say whether the key existed: "deleted" is null and the exit code 0.

    With --prefix, the command asks first and prints the number of deleted keys. It is not atomic: after an error, a
    part of the keys is deleted. Keys that are written meanwhile are kept.

    Example: zkv delete user:42
    Example: zkv delete --prefix user: --yes
    """
    if prefix is not None:
        if keys or if_version is not None or w != "majority":
            raise InvalidRequest("--prefix excludes KEY, --if-version and --w")
        o.confirm(f"Delete all keys with the prefix {prefix!r} from table {table}?", yes=yes, effect="deletes the keys")
        with o.connected(address, timeout) as client:
            count = client.delete_range(prefix=o.argument_bytes(prefix), table=table)
        print_json({"deleted": count}) if as_json else print(count)
        return
    if not keys:
        raise InvalidRequest("delete takes either KEY or --prefix")
    names = [o.argument_bytes(key) for key in keys]
    if len(names) > 1 and if_version is not None:
        raise InvalidRequest("--if-version takes a single key")
    with o.connected(address, timeout) as client:
        if len(names) > 1:
            batch = operations.with_receipts(operations.mdelete(names, table=table, w=w))
            with reporting_keys("deleted", _deletion_json if as_json else None):
                receipts = client.ask(batch).result()
        else:
            request = operations.delete(names[0], table=table, if_version=if_version, w=w)
            receipts = {names[0]: client.receipt(request)}
    deleted = {key: _existed(receipt) for key, receipt in receipts.items()}
    if as_json and len(names) > 1:
        print_json([_deletion_json(key, receipt) for key, receipt in receipts.items()])
    elif as_json:
        print_json({"deleted": deleted[names[0]]})
    missing = [key for key, existed in deleted.items() if existed is False]
    if missing:
        raise _no_such_key(missing)


def incr(
    key: KeyArgument,
    by: Annotated[int, typer.Option("--by", metavar="N", help="Amount to add; can be negative.")] = 1,
    w: o.WriteOption = "majority",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Increment the integer at KEY and print the new value.

    The value must be a decimal integer. A missing key counts as 0.

    Example: zkv incr visits --by 10
    """
    with o.connected(address, timeout) as client:
        total = client.increment(o.argument_bytes(key), by, table=table, w=w)
    print_json({"value": total}) if as_json else print(total)


def mput(
    pairs: Annotated[list[str], typer.Argument(metavar="KEY VALUE...", help="Pairs of key and value.")],
    w: o.WriteOption = "majority",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Set several keys and print their number.

    The batch can have any size, and is not atomic. If it fails in part, the error counts the keys of each outcome, and
    --json prints each key with its version, or with its "error" and "effect". So do `mget` and `delete`.

    If a key or value begins with -, put `--` before the first key. `zkv import` reads rows from a file.

    Example: zkv mput user:42 Ada user:43 Grace
    Example: zkv mput -- balance -5 limit 100
    """
    if len(pairs) % 2:
        raise InvalidRequest(f"the last key {pairs[-1]!r} has no value")
    words = [o.argument_bytes(word) for word in pairs]
    rows = dict(zip(words[::2], words[1::2], strict=True))
    with o.connected(address, timeout) as client, reporting_keys("written", _version_json if as_json else None):
        versions = client.mput(rows, table=table, w=w)
    if as_json:
        print_json([_version_json(key, version) for key, version in versions.items()])
    else:
        print(len(versions))


def mget(
    keys: Annotated[list[str], typer.Argument(metavar="KEY...", help="Keys.")],
    r: o.ReadOption = "linearizable",
    table: o.TableOption = o.TABLE,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
    as_json: o.JsonOption = False,
) -> None:
    """Print the rows of several keys.

    The exit code is 3 if a key does not exist.

    Example: zkv mget user:42 user:43
    """
    with o.connected(address, timeout) as client, reporting_keys("read", row_json if as_json else None):
        rows = client.mget([o.argument_bytes(key) for key in keys], table=table, r=r)
    missing = [key for key, value in rows.items() if value is None]
    if as_json:
        print_json([row_json(key, value) for key, value in rows.items()])
    else:
        from zkv.files.tsv import write_tsv  # `get` and `put` start without the formats

        output = data_output()
        output.writelines(write_tsv(key, value) for key, value in rows.items() if value is not None)
        output.flush()
    if missing:
        raise _no_such_key(missing)


def _version_json(key: bytes, version: int) -> dict[str, object]:
    return {**json_field("key", key), "version": version}


def _deletion_json(key: bytes, receipt: operations.Receipt[bool]) -> dict[str, object]:
    return {**json_field("key", key), "deleted": _existed(receipt)}


def _existed(receipt: operations.Receipt[bool]) -> bool | None:
    """Return whether the deleted key had a row, or None if the reply came before the commit and cannot say."""
    return receipt.result if receipt.committed else None


def _no_such_key(missing: list[bytes]) -> typer.Exit:
    note(f"zkv: no such key: {', '.join(key.decode(errors='backslashreplace') for key in missing)}")
    return typer.Exit(o.NO_SUCH_KEY)


def _get_file(client: zkv.Client, key: bytes, file: Path, table: str, r: str) -> None:
    """Stream the value of a key into `file`, or to stdout for "-". A missing key ends the command with exit code 3."""
    try:
        source = client.open(key, "rb", table=table, r=r)
    except ConditionFailed:  # there is no row
        raise _no_such_key([key]) from None
    with source, nullcontext(data_output()) if str(file) == "-" else file.open("wb") as target:
        copyfileobj(source, target, limits.PIECE_BYTES)
        target.flush()


def _opened(file: Path) -> AbstractContextManager[BinaryIO]:
    """Open the file with the value for `zkv put`, or stdin for "-". Raises TooLarge if a regular file is too large."""
    if str(file) == "-":
        return nullcontext(data_input())
    if file.is_file():
        operations.check_value_size(file.stat().st_size)
    return file.open("rb")
