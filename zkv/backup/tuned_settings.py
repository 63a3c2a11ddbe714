"""Saves and restores the settings of `zkv tune`. Defaults are not saved, since a later release may have better ones."""

from typing import Final

import zkv
from zkv.backup.format import Header, HeaderWithSettings
from zkv.core.client.request import AdminRequest
from zkv.core.protocol.settings import SETTINGS, SetSettings
from zkv.errors import InvalidRequest, Timeout, Unavailable

_TIMEOUT_S: Final = 5.0  # rows can be saved without a coordinator


def archived_settings(client: zkv.Client) -> dict[str, int] | None:
    """Return the settings that differ from their defaults, or None if no leading coordinator replies in time."""
    try:
        answers = client.status(timeout_s=_TIMEOUT_S)
    except Timeout, Unavailable:
        return None
    for answer in answers.values():
        if answer and answer.get("leading") and isinstance(tuning := answer.get("tuning"), dict):
            tuned = [one for one in SETTINGS.values() if one.is_tuned and one.of(tuning) != one.default]
            return {one.name: int(one.of(tuning)) for one in tuned}
    return None


def restore_settings(client: zkv.Client, header: Header) -> list[str]:
    """Set all saved settings in one step, and return their names. Other settings stay. Raises ZkvError."""
    if not isinstance(header, HeaderWithSettings) or not header.settings:
        return []
    if unknown := sorted(header.settings.keys() - SETTINGS.keys()):
        advice = "restore it with the release that has saved it, or leave --settings out"
        raise InvalidRequest(f"the backup has the setting {unknown[0]}, which this release lacks", advice=advice)
    client.ask(AdminRequest[None](SetSettings(0, header.settings))).result()
    return sorted(header.settings)
