"""How bytes stand in JSON, in files and in the output of commands."""

from binascii import b2a_base64


def json_field(name: str, data: bytes) -> dict[str, str]:
    """Return a field of a JSON object: `name` with the text, or `name`_base64 if `data` is invalid UTF-8."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": b2a_base64(data, newline=False).decode()}
