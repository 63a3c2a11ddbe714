"""Reads the keyspace events that a client has received."""

from zkv.gateway.redis.model.keyspace_event_rows import decode_events, is_event_row


def taken_events(rows):
    found = [(one, rows.rows.pop(one).value) for one in sorted(rows.rows) if is_event_row(one.key)]
    events = [(f"{one.database}/{key.decode()}", name) for one, row in found for _, name, key in decode_events(row)[1]]
    return [":".join(event) for event in sorted(events, key=lambda event: event[0])]
