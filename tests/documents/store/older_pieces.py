"""Large documents as releases up to 0.4.0 store them."""

from typing import Any

from tests.documents.store.memory import MemoryStore
from zkv.core.shard.atomic_batch import PutLarge
from zkv.core.shard.commands import Put, PutIf
from zkv.documents.store.changes.copies import copy_of
from zkv.documents.store.layout.piece_headers import as_bytes


def write_older_form(memory: MemoryStore) -> None:
    """Store each large document in ordinary rows, until the caller deletes `memory.write`."""
    write = memory.write

    def converted(operations: Any) -> list[object]:
        operations = list(operations)
        for place, one in [item for item in enumerate(operations) if isinstance(item[1], PutLarge)]:
            name = one.value.upload.to_bytes(8, "big")
            header = bytes(4) + name + one.value.size.to_bytes(4, "big")
            for number, piece in enumerate(memory.pieces[one.key, one.value.upload]):
                write([Put(one.key.partition(b"/")[0] + b"/o" + name + bytes([number]), piece)])
            operations[place] = PutIf(one.key, header, one.version)
            copies = copy_of(one.key, as_bytes(one.value)), copy_of(one.key, header)
            operations = [Put(put.key, put.value.replace(*copies)) if type(put) is Put else put for put in operations]
        return write(operations)

    memory.write = converted
