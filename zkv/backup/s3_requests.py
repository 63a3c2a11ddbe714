"""Sends requests to S3 through `obstore`, each with a deadline that grows with its size.

Until the deadline, the library itself repeats a request after a broken connection or an error of the server. This
module repeats a request that has missed its deadline.
"""

import errno
import logging
import re
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Final

from obstore.exceptions import BaseError
from obstore.store import S3Store

from zkv.backup.interruptions import call_interruptibly

log = logging.getLogger(__name__)

# This is the fixed part of each deadline, beside the time for the bytes. A request without a reply is repeated with the
# same name and bytes. If S3 refuses to complete an upload again, the upload's id in the stored object shows whether the
# first attempt has succeeded.
REPLY_S = 10.0
BYTES_PER_S = 64 * 1024  # the slowest transfer that succeeds
ATTEMPTS: Final = 3
_SMALL_BYTES: Final = 128 * 1024
_RETRIES: Final = 8  # by the library; the pauses add up to some seconds
_PART_RETRY_DEADLINES: Final = 1.5  # allows a second attempt; for a third, the signature would be too old


class ArchivedObject(OSError):
    """S3 refuses to read an object, because it is in an archive class."""


def deadline_s(size: int) -> float:
    """Return the seconds that one attempt to transfer `size` bytes may take.

    The size is rounded up to a few steps, because the library needs a separate client for each deadline.
    """
    rounded = _SMALL_BYTES
    while rounded < size:
        rounded *= 4
    return REPLY_S + rounded / BYTES_PER_S


class Requests:
    """Sends the requests for the objects under one prefix of a bucket.

    A failure raises OSError, with the argument `address` as its file name.
    """

    def __init__(self, bucket: str, prefix: str, *, allow_http: bool) -> None:
        self._bucket, self._prefix, self._allow_http = bucket, prefix, allow_http
        self._clients: dict[tuple[float, float], S3Store] = {}

    def send[T](self, address: str, size: int, request: Callable[[S3Store], T]) -> T:
        """Run a request that transfers `size` bytes, and return its result.

        Only a request that misses its deadline is run again, up to ATTEMPTS times in all. It must be safe to repeat,
        because such an attempt may have succeeded.
        """
        limit_s, attempt = deadline_s(size), 1
        while True:
            began_s = time.monotonic()
            try:
                return call_interruptibly(lambda: _call(address, lambda: request(self._client(limit_s, limit_s))))
            except OSError as error:
                if error.errno != errno.EIO or time.monotonic() - began_s < limit_s:
                    raise
                if attempt == ATTEMPTS:
                    what = f"S3 has not completed a request in {ATTEMPTS} attempts of {limit_s:g} s: {error.strerror}"
                    raise OSError(errno.ETIMEDOUT, what, address) from error
            attempt += 1
            log.warning("zkv: %s: S3 has not completed a request in %g s; attempt %d begins", address, limit_s, attempt)

    def send_in_parts[T](self, address: str, part_bytes: int, step: Callable[[S3Store], T]) -> T:
        """Run one step of a multipart upload, and return its result.

        The library does all the repeating here, because only it holds the parts that are in flight.
        """
        limit_s, is_logged = deadline_s(part_bytes), False

        def waiting(waited_s: float) -> None:
            nonlocal is_logged
            if waited_s >= limit_s and not is_logged:
                is_logged = True
                log.warning("zkv: %s: S3 has not completed a part in %g s; the upload continues", address, limit_s)

        retry_s = _PART_RETRY_DEADLINES * limit_s
        return call_interruptibly(lambda: _call(address, lambda: step(self._client(limit_s, retry_s))), waiting)

    def _client(self, limit_s: float, retry_s: float) -> S3Store:
        if (limit_s, retry_s) not in self._clients:
            self._clients[limit_s, retry_s] = S3Store(
                self._bucket,
                prefix=self._prefix or None,
                client_options={"allow_http": self._allow_http, "timeout": timedelta(seconds=limit_s)},
                retry_config={"max_retries": _RETRIES, "retry_timeout": timedelta(seconds=retry_s)},
            )
        return self._clients[limit_s, retry_s]


def _call[T](address: str, call: Callable[[], T]) -> T:
    try:
        return call()
    except FileNotFoundError as error:
        cause = f" ({_reason_of(error)})" if _code_of(error) == "NoSuchBucket" else ""
        raise FileNotFoundError(errno.ENOENT, f"no such object or bucket{cause}", address) from error
    except (BaseError, OSError, ValueError) as error:
        kind = ArchivedObject if _code_of(error) == "InvalidObjectState" else OSError
        raise kind(errno.EIO, _reason_of(error), address) from error


def _code_of(error: Exception) -> str:
    """Return the type of an error in S3's reply, or "". The library provides that reply only within its message."""
    found = re.search(r"<Code>(\w+)</Code>", str(error))
    return found[1] if found else ""


def _reason_of(error: Exception) -> str:
    """Return what S3 has answered, or else the library's message with its cause, in one line."""
    text, _, details = " ".join(str(error).split()).partition(" Debug source")
    if said := re.search(r"<Code>(.*?)</Code>.*?<Message>(.*?)</Message>", text):
        return f"{said[1]}: {said[2]}"
    cause = _innermost_cause(details)
    if re.search("CA certificates|UnknownIssuer", cause):
        cause += "; install the system's CA certificates, or name a file with the issuer in SSL_CERT_FILE"
    return text if cause in text else f"{text}: {cause}"


def _innermost_cause(details: str) -> str:
    """Return why the HTTP client has failed, which only the library's dump of its nested errors says.

    The outer errors are left out, because their URL can have a token.
    """
    _, found, source = details.partition("reqwest::Error")[2].rpartition("source: ")
    if not found:
        return ""
    source = source.rpartition(" error: ")[2]
    quoted = re.findall(r'"((?:[^"\\]|\\.)*)"', source)
    names = re.findall(r"(?<![:\w])[A-Z]\w+", source.partition("{")[0])
    return ": ".join(quoted if quoted and "InvalidCertificate" not in names else names)
