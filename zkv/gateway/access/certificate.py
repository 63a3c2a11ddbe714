"""The certificate of a gateway. It is read again when its files change, so its renewal needs no restart."""

import logging
import os
import ssl
import time
from collections.abc import Callable
from pathlib import Path

from zkv.errors import StartError
from zkv.gateway.access.certificate_chain import Link, invalid_reason, read_chain, reason_to_keep

log = logging.getLogger("zkv")

_Stamp = tuple[tuple[int, int, int], ...]


class Certificate:
    """A certificate chain with its private key, in PEM files.

    If `key_file` is None, `chain_file` has both. The constructor raises StartError if the files cannot be used.
    `refresh` and `reload` wait for the disk, so call them in a thread.
    """

    def __init__(self, chain_file: Path, key_file: Path | None = None, clock: Callable[[], float] = time.time) -> None:
        self._chain_file = chain_file
        self._key_file = key_file
        self._stamp = self._look()
        self._clock = clock
        self.refusal = ""  # why the present files are not in use
        try:
            self._context, self._chain = self._load()
        except (OSError, ValueError) as error:
            raise StartError(
                f"cannot use the certificate {chain_file} with the key {key_file or chain_file}: {reason_of(error)}",
                advice="give --tls-cert and --tls-key as PEM files, the key without a password",
            ) from error
        if reason := invalid_reason(self._chain, clock()):
            log.warning("clients may refuse the certificate %s: %s; renew its files", chain_file, reason)

    def context(self) -> ssl.SSLContext:
        """Return the TLS context of the last certificate that loaded successfully, for a new connection."""
        return self._context

    def expiry_s(self) -> int | None:
        """Return the earliest expiry in the loaded chain, in seconds since 1970, or None if it is unreadable."""
        return min([link.expiry_s for link in self._chain], default=None)

    def refresh(self) -> None:
        """Reload the files if they have changed, or were refused: time or new permissions can make them usable."""
        is_changed = self._look() != self._stamp
        if (is_changed or self.refusal) and self._replace(logged="" if is_changed else self.refusal):
            log.info("using the new certificate %s", self._chain_file)

    def reload(self) -> bool:
        """Load the files for all new connections, and return whether that has succeeded.

        If not, log a warning and keep the old certificate.
        """
        return self._replace(logged="")

    def _replace(self, logged: str) -> bool:
        """Do the work of `reload`, but do not repeat the warning about the refusal `logged`."""
        self._stamp = self._look()
        try:
            context, chain = self._load()
            if self._look() != self._stamp:  # the context could have another chain than the one that is judged
                raise ValueError("its files are still being written")
            self.refusal = reason_to_keep(self._chain, chain, self._clock())
        except (OSError, ValueError) as error:
            self.refusal = reason_of(error)
        if not self.refusal:
            self._context, self._chain = context, chain
        elif self.refusal != logged:
            what = "cannot use the new certificate %s: %s; the gateway keeps the one that it has"
            log.warning(what, self._chain_file, self.refusal)
        return not self.refusal

    def _look(self) -> _Stamp:
        """Return the inode, time of the last change and size of both files, by which a change is detected."""
        stamps = []
        for path in (self._chain_file, self._key_file or self._chain_file):
            try:
                found = os.stat(path)
            except OSError:
                stamps.append((0, 0, 0))
            else:
                stamps.append((found.st_ino, found.st_ctime_ns, found.st_size))
        return tuple(stamps)

    def _load(self) -> tuple[ssl.SSLContext, list[Link]]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(self._chain_file, self._key_file, password=lambda: b"")  # without it, OpenSSL prompts
        return context, read_chain(self._chain_file.read_bytes())


def reason_of(error: Exception) -> str:
    """Return the cause of an error as text, without OpenSSL's error numbers and source locations."""
    if isinstance(error, ssl.SSLError) and (getattr(error, "library", "") == "PEM" or "PEM lib" in str(error)):
        return "a file is incomplete or not PEM, or the key has a password"
    if isinstance(error, ssl.SSLError):
        return (error.reason or str(error)).replace("_", " ").lower()
    return (error.strerror if isinstance(error, OSError) else None) or str(error) or type(error).__name__
