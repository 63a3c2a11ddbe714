"""Builds messages of MongoDB's wire protocol."""

import struct

import bson

from zkv.gateway.mongo import frames


def section(body):
    return b"\0" + bson.encode(body)


def sequence(name, documents):
    content = name + b"\0" + b"".join(documents)
    return b"\1" + struct.pack("<i", len(content) + 4) + content


def message(*sections, flags=0, trailer=b""):
    content = struct.pack("<I", flags) + b"".join(sections) + trailer
    return frames.HEADER.pack(len(content) + 16, 7, 0, frames.OP_MSG) + content
