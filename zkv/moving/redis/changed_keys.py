"""Learns which keys a source server changes, through CLIENT TRACKING. That needs no setting and no replication.

The reports name no database, and omit SWAPDB, functions and consumer groups.
"""

from typing import Any, Final

from zkv.errors import Unavailable
from zkv.moving.redis.connection import Connection

_KEYS_MAX: Final = 2_000_000  # with more, all keys count as changed


class Changes:
    """Collects the names of the keys that one Redis server has changed since the last `take`."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._keys: set[bytes] | None = None  # None: any key can have changed
        self._is_listening = False

    def close(self) -> None:
        """Close the connection. The next `take` listens again and returns None, because reports were missed."""
        self._connection.close()
        self._keys, self._is_listening = None, False

    def collect(self) -> None:
        """Read the reports of changed keys that have arrived, without waiting, and keep them for `take`.

        This spares the server from buffering them. If the connection is lost, all keys count as changed.
        """
        try:
            while self._is_listening and (reply := self._connection.receive(waits=False)) is not False:
                self._add(reply)
        except Unavailable:
            self.close()

    def take(self) -> set[bytes] | None:
        """Return the keys that have changed since the last call, or None if any key can have. Raises ZkvError.

        The first call begins to listen, and returns None. So does a call after a lost connection. A flush or too many
        changed keys also give None.
        """
        try:
            # Twice, since a server sends reports after the replies of the same pass.
            for _ in range(2 * self._is_listening):
                self._connection.send([("PING",)])
                while (reply := self._connection.checked(("PING",), self._connection.receive()))[0] != b"pong":
                    self._add(reply)
        except Unavailable:
            self.close()
        if not self._is_listening:
            self._listen()
        keys, self._keys = self._keys, set()
        return keys

    def _listen(self) -> None:
        connection = self._connection
        own = connection.ask("CLIENT", "ID")
        for words in (("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", own), ("SUBSCRIBE", "__redis__:invalidate")):
            connection.send([words])
            connection.checked(words, connection.receive())
        self._is_listening = True

    def _add(self, message: Any) -> None:
        keys = message[2]
        if keys is None or self._keys is None or len(self._keys) > _KEYS_MAX:  # no keys: a flush
            self._keys = None
        else:
            self._keys.update(keys)
