"""Writes SST files beside RocksDB, and lets it ingest them. rocksdict keeps the GIL for both, so no thread is used."""

import logging
import shutil
from collections.abc import Callable
from pathlib import Path

import rocksdict

from zkv.core.shard.key_layout import WriteBatch
from zkv.errors import StorageError
from zkv.storage.errors import EngineWaits, OutOfFiles
from zkv.storage.rocks_space import RocksSpace

log = logging.getLogger("zkv.store")


class RocksFiles:
    """The files of the next ingestion, in a directory of their own. Implements `zkv.storage.engine.RowFiles`.

    RocksDB takes a file by a hard link. A name that a crash has left may belong to such a file, so no existing file is
    ever opened for writing.
    """

    def __init__(
        self,
        db: rocksdict.Rdict,
        options: rocksdict.Options,
        space: RocksSpace,
        storage_error: Callable[[Exception], StorageError],
    ) -> None:
        self._db = db
        self._options = options
        self._space = space
        self._storage_error = storage_error
        self._directory = Path(db.path()) / "incoming"
        self._paths: list[str] = []
        self._writer: rocksdict.SstFileWriter | None = None
        self._deleted: list[bytes] = []
        self.discard()

    def add(self, keys: list[bytes], rows: WriteBatch, *, ends_file: bool) -> bool:
        try:
            self._append(keys, rows, ends_file=ends_file)
        except StorageError as error:
            log.warning("a file of sorted rows could not be written, so they become ordinary writes: %s", error.what)
            return False
        return True

    def _append(self, keys: list[bytes], rows: WriteBatch, *, ends_file: bool) -> None:
        try:
            writer = self._writer or self._open()
            for key in keys:
                value = rows[key]
                if value is None:
                    del writer[key]
                    self._deleted.append(key)
                else:
                    writer[key] = value
            if ends_file:
                writer.finish()  # also flushes the file
        except Exception as error:  # rocksdict raises no narrower type
            raise self._storage_error(error) from error
        self._writer = None if ends_file else writer

    def ingest(self) -> bool:
        options = rocksdict.IngestExternalFileOptions()
        options.set_move_files(True)
        try:
            if self._deleted:
                self._space.before_delete(self._deleted)
            self._db.ingest_external_file(self._paths, options)
        except Exception as error:
            failure = self._storage_error(error)
            if isinstance(failure, EngineWaits | OutOfFiles):
                return False
            raise failure from error
        self.discard()
        return True

    def discard(self) -> None:
        self._writer, self._paths, self._deleted = None, [], []
        shutil.rmtree(self._directory, ignore_errors=True)

    def _open(self) -> rocksdict.SstFileWriter:
        if not self._paths:
            self._directory.mkdir()  # fails if `discard` has left anything
        self._paths.append(str(self._directory / f"{len(self._paths)}.sst"))
        writer = rocksdict.SstFileWriter(self._options)
        writer.open(self._paths[-1])
        return writer
