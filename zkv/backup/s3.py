"""Stores backups in S3-compatible storage, through the library `obstore`. The variables AWS_* configure it."""

import io
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from secrets import token_hex
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

import obstore
from obstore.store import S3Store

from zkv.backup import s3_listing
from zkv.backup.s3_requests import ArchivedObject, Requests
from zkv.backup.stores import Stored
from zkv.errors import InvalidRequest, StartError, TooLarge

if TYPE_CHECKING:
    from obstore import WritableFile

PART_BYTES = 32 * 1024 * 1024
PARTS_MAX = 10_000  # of an object in S3
_UPLOADS: Final = 2  # parts in flight
_FIRST_READ_BYTES: Final = 512 * 1024  # suffices for most headers
_READ_BYTES: Final = 8 * 1024 * 1024
_UPLOAD_ID: Final = "zkv-upload"  # in the metadata of an object of several parts
_CREDENTIALS: Final = (
    ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
    ("AWS_METADATA_ENDPOINT",),
)


def require_credentials(environment: Mapping[str, str]) -> None:
    """Raise StartError if the environment has no credentials for S3, or a malformed AWS_* variable.

    Without credentials, the library would ask the metadata service of a cloud, which the user has not requested.
    """
    if not any(all(map(environment.get, names)) for names in _CREDENTIALS):
        advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_ENDPOINT_URL unless the storage is Amazon's"
        raise StartError("there are no credentials for S3", advice=advice)
    for name, text in environment.items():
        if name.startswith("AWS_") and not text.isprintable():
            raise StartError(f"{name} has a line end or another control character", advice="remove that")


class Bucket:
    """A Store for the objects under s3://BUCKET/PREFIX."""

    def __init__(self, url: str) -> None:
        bucket, _, prefix = url.removeprefix("s3://").partition("/")
        if not re.fullmatch(r"[\w.-]+", bucket, re.ASCII):
            raise InvalidRequest("the URL has no valid name of a bucket", advice="write s3://BUCKET/PREFIX/")
        require_credentials(os.environ)
        self._url = url.rstrip("/")
        endpoints = [text for name, text in os.environ.items() if name.startswith("AWS_ENDPOINT")]
        if not all(re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./-]*)?", text, re.ASCII) for text in endpoints):
            raise InvalidRequest("AWS_ENDPOINT_URL is not a URL", advice="write https://HOST or http://HOST:PORT")
        allow_http = any(endpoint.startswith("http:") for endpoint in endpoints)
        self._requests = Requests(bucket, prefix.strip("/"), allow_http=allow_http)

    def __reduce__(self) -> tuple[type["Bucket"], tuple[str]]:
        return Bucket, (self._url,)

    def address(self, name: str) -> str:
        return f"{self._url}/{name}"

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        upload = _Upload(self._requests, name, self.address(name))
        yield cast(BinaryIO, upload)
        upload.complete()

    @contextmanager
    def open(self, name: str) -> Iterator[BinaryIO]:
        with io.BufferedReader(_Download(self._requests, name, self.address(name))) as file:
            yield file

    def children(self, prefix: str) -> tuple[list[Stored], list[str]]:
        address = self.address(prefix)
        return self._requests.send(address, s3_listing.PAGE_BYTES, lambda client: s3_listing.children(client, prefix))

    def files_after(self, prefix: str, after: str) -> list[Stored]:
        return self._requests.send(
            self.address(prefix), s3_listing.PAGE_BYTES, lambda client: s3_listing.files_after(client, prefix, after)
        )

    def delete(self, name: str) -> None:
        self._requests.send(self.address(name), 0, lambda client: client.delete(name))

    def is_lasting(self, error: OSError) -> bool:
        return isinstance(error, ArchivedObject)


class _Upload(io.RawIOBase):
    """A stream that uploads one object, which appears in the bucket only after `complete`.

    An object below PART_BYTES is sent in a single unconditional request, and a larger one as a multipart upload.
    """

    def __init__(self, requests: Requests, name: str, address: str) -> None:
        self._requests, self._name, self._address = requests, name, address
        self._size = 0
        self._unsent: list[bytes] = []
        self._id = token_hex(16)
        self._writer: WritableFile | None = None

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._size

    def write(self, data: Any, /) -> int:
        self._size += len(data)
        if self._size > PART_BYTES * PARTS_MAX:
            what = f"the backup is larger than {PART_BYTES * PARTS_MAX} bytes, the maximum of one file in S3"
            raise TooLarge(what, advice="save to s3://BUCKET/PREFIX/, which has no limit after `zkv upgrade finish`")
        self._unsent.append(bytes(data))
        if self._size >= PART_BYTES:
            self._requests.send_in_parts(self._address, PART_BYTES, self._send_unsent)
        return len(data)

    def complete(self) -> None:
        if (writer := self._writer) is None:
            data, self._unsent = b"".join(self._unsent), []
            self._requests.send(
                self._address, len(data), lambda client: client.put(self._name, data, use_multipart=False)
            )
            return
        try:
            self._requests.send_in_parts(self._address, PART_BYTES, lambda client: writer.close())
        except OSError:
            if not self._is_stored():  # S3 can refuse a repeated completion whose first attempt took effect
                raise

    def _send_unsent(self, client: S3Store) -> None:
        if self._writer is None:
            self._writer = obstore.open_writer(
                client, self._name, attributes={_UPLOAD_ID: self._id}, buffer_size=PART_BYTES, max_concurrency=_UPLOADS
            )
        unsent, self._unsent = self._unsent, []
        for data in unsent:
            self._writer.write(data)

    def _is_stored(self) -> bool:
        def stored_id(client: S3Store) -> str | None:
            return client.get(self._name, options={"head": True}).attributes.get(_UPLOAD_ID)

        with suppress(OSError):
            return self._requests.send(self._address, 0, stored_id) == self._id
        return False


class _Download(io.RawIOBase):
    """A seekable stream that reads an object in ranges. A read fails if the object has been replaced meanwhile."""

    def __init__(self, requests: Requests, name: str, address: str) -> None:
        self._requests, self._name, self._address = requests, name, address
        found = requests.send(address, 0, lambda client: client.head(name))
        self._size, self._tag = found["size"], found["e_tag"]
        self._position = self._range_start = 0
        self._range = memoryview(b"")

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        self._position = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._size}[whence]
        return self._position

    def readinto(self, buffer: Any, /) -> int:
        if self._position >= self._size:
            return 0
        if not 0 <= self._position - self._range_start < len(self._range):
            self._read_range()
        data = self._range[self._position - self._range_start :][: len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def _read_range(self) -> None:
        start = self._position
        end = min(self._size, start + (_READ_BYTES if start else _FIRST_READ_BYTES))

        def read(client: S3Store) -> memoryview:
            result = client.get(self._name, options={"range": (start, end)})
            if result.meta["e_tag"] != self._tag:
                raise OSError("the object was replaced while it was read")
            return memoryview(result.bytes())

        self._range_start, self._range = start, self._requests.send(self._address, end - start, read)
