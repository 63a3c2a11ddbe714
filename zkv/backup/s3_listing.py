"""Lists a prefix in S3, even if it has objects whose names the library `obstore` refuses.

S3 allows names such as "a//b" and "a/./b", and control characters. A single such name makes the library's whole listing
fail. In that case, this module requests and parses the pages of the listing itself. The library still signs each
request, so that all its sources of credentials work.
"""

import re
import time
from collections.abc import Iterator
from datetime import datetime, timedelta
from http.client import HTTPException, HTTPResponse
from typing import TYPE_CHECKING, Final
from urllib.error import HTTPError
from urllib.parse import quote, unquote_plus, urlencode
from urllib.request import urlopen
from xml.etree import ElementTree

import obstore
from obstore.exceptions import InvalidPathError
from obstore.store import S3Store

from zkv.backup.s3_requests import deadline_s
from zkv.backup.stores import Stored

if TYPE_CHECKING:
    from obstore import ObjectMeta

PAGE_BYTES: Final = 512 * 1024  # about those of 1,000 names
_SIGNATURE_TIME: Final = timedelta(minutes=15)
_REFUSED: Final = re.compile(r"(^|/)(/|\.\.?(/|$))|[\x00-\x1f\x7f]")


def children(client: S3Store, prefix: str) -> tuple[list[Stored], list[str]]:
    """Return the files and the prefixes directly under a prefix, as `Store.children` does.

    Names that the library refuses are left out. No backup has such a name.
    """
    try:
        found = client.list_with_delimiter(prefix or None)
    except InvalidPathError:
        return children_by_pages(client, prefix)
    return [*map(_stored, found["objects"])], [f"{inner}/" for inner in found["common_prefixes"]]


def files_after(client: S3Store, prefix: str, after: str) -> list[Stored]:
    """Return the files that `Store.files_after` returns. S3 skips the earlier names."""
    try:
        files = [*map(_stored, client.list(prefix or None, offset=after or None).collect())]
    except InvalidPathError:
        files = children_by_pages(client, prefix)[0]
    return [file for file in files if file.name > after and "/" not in file.name.removeprefix(prefix)]


def _stored(file: "ObjectMeta") -> Stored:
    return Stored(file["path"], file["size"], file["last_modified"].timestamp())


def children_by_pages(client: S3Store, prefix: str) -> tuple[list[Stored], list[str]]:
    """Return the same as `children`, but parse the pages of the listing here, so that no name makes it fail."""
    root = f"{client.prefix}/" if client.prefix else ""
    files, prefixes = [], []
    for page in _pages(client, root + prefix):
        decode = unquote_plus if page.findtext("{*}EncodingType") == "url" else str
        for entry in page.iterfind("{*}Contents"):
            name = decode(entry.findtext("{*}Key", "")).removeprefix(root)
            modified = datetime.fromisoformat(entry.findtext("{*}LastModified", ""))
            files.append(Stored(name, int(entry.findtext("{*}Size", "")), modified.timestamp()))
        inner = page.iterfind("{*}CommonPrefixes/{*}Prefix")
        prefixes += [decode(entry.text or "").removeprefix(root) for entry in inner]
    files = [file for file in files if file.name != prefix and not _REFUSED.search(file.name)]
    return files, [name for name in prefixes if not _REFUSED.search(name)]


def _pages(client: S3Store, prefix: str) -> Iterator[ElementTree.Element]:
    query = {"list-type": "2", "encoding-type": "url", "prefix": prefix}
    while True:
        page = _read(_signed_listing(client, query))
        yield page
        if not (token := page.findtext("{*}NextContinuationToken")):
            return
        query["continuation-token"] = token


def _signed_listing(client: S3Store, query: dict[str, str]) -> str:
    """Return a signed URL for one page of a listing.

    The library can sign only URLs of the form ENDPOINT/NAME. So the query is passed as a part of the endpoint, and ends
    with "delimiter=". The "/" that the library appends becomes the value of that parameter.
    """
    bucket, options, retries = client.config["bucket"], client.client_options, client.retry_config
    whole_bucket = S3Store(bucket, client_options=options, retry_config=retries)
    bucket_url = obstore.sign(whole_bucket, "GET", "", _SIGNATURE_TIME).partition("?")[0]
    signer = S3Store(
        bucket,
        aws_endpoint_url_s3=f"{bucket_url}?{urlencode(query, quote_via=quote)}&delimiter=",
        virtual_hosted_style_request=True,
        client_options=options,
        retry_config=retries,
    )
    return obstore.sign(signer, "GET", "", _SIGNATURE_TIME)


def _read(url: str) -> ElementTree.Element:
    """Fetch and parse one page of a listing.

    Errors omit the signed URL, because it grants access without credentials.
    """
    limit_s = deadline_s(PAGE_BYTES)
    end_s = time.monotonic() + limit_s
    try:
        with urlopen(url, timeout=limit_s) as response:
            return ElementTree.fromstring(b"".join(_body(response, end_s)))
    except HTTPError as error:
        with error:
            raise OSError(f"{error}: {error.read().decode(errors='replace')}") from None
    except (HTTPException, ElementTree.ParseError) as error:
        raise OSError(f"the listing cannot be read: {type(error).__name__}") from None


def _body(response: HTTPResponse, end_s: float) -> Iterator[bytes]:
    while data := response.read1():
        if time.monotonic() > end_s:
            raise TimeoutError("the listing arrives too slowly")
        yield data
