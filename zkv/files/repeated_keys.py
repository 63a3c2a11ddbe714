"""Counts the rows of an import that replace an earlier row of the same file."""

import sqlite3


class RepeatedKeys:
    """Remembers the imported keys in a temporary database, which moves to a file when it outgrows its cache.

    `first` is the earliest line that repeats a key, with that key. If the file cannot be written, `failure` has the
    reason, and `count` is a lower bound.
    """

    def __init__(self) -> None:
        self.count = 0
        self.first: tuple[int, bytes] | None = None
        self.failure = ""
        self._keys = sqlite3.connect("")
        self._keys.executescript("PRAGMA cache_size = -32768; CREATE TABLE keys (key BLOB PRIMARY KEY) WITHOUT ROWID")

    def add(self, key: bytes, numbers: list[int]) -> None:
        """Record that these lines, which are in ascending order, have written the key."""
        repeating = numbers[1:] if self._is_new(key) else numbers
        self.count += len(repeating)
        if repeating and (self.first is None or repeating[0] < self.first[0]):
            self.first = repeating[0], key

    def close(self) -> None:
        """Delete the temporary database."""
        self._keys.close()

    def _is_new(self, key: bytes) -> bool:
        if not self.failure:
            try:
                return self._keys.execute("INSERT OR IGNORE INTO keys VALUES (?)", (key,)).rowcount == 1
            except sqlite3.Error as error:
                self.failure = str(error)
        return True
