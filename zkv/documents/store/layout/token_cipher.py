"""Encrypts the tokens that go to browsers, where they would show stored values.

The key comes from the collection's random UUID, which each client of the collection knows, and the holder of a token
does not. AES-SIV needs no random number. Its import is slow, and most programs never need it.
"""

from hashlib import blake2b
from importlib import import_module
from typing import Any


def encrypted(content: bytes, uuid: bytes, purpose: bytes) -> bytes:
    """Encrypt and authenticate the content for the collection with this `uuid`, and for one purpose."""
    return bytes(_cipher(uuid).encrypt(content, [purpose]))


def decrypted(whole: bytes, uuid: bytes, purpose: bytes) -> bytes:
    """Undo `encrypted`. Raises ValueError after any change, and for another collection or purpose."""
    try:
        return bytes(_cipher(uuid).decrypt(whole, [purpose]))
    except import_module("cryptography.exceptions").InvalidTag:
        raise ValueError from None


def _cipher(uuid: bytes) -> Any:
    key = blake2b(uuid, digest_size=32, person=b"tokens").digest()
    return import_module("cryptography.hazmat.primitives.ciphers.aead").AESSIV(key)
