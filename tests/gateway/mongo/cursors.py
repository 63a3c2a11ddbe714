"""The command that continues a cursor."""

from tests.gateway.mongo.secured import Document


def more(reply: Document, **fields: object) -> Document:
    cursor = reply["cursor"]
    return {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2], "maxTimeMS": 5, **fields}
