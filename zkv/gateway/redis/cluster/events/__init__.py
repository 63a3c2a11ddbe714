"""Delivers keyspace events to subscribers, whichever gateway has made the change.

Commits store their events in rows (see `model.keyspace_event_rows`). Begin with `subscriber_feeds`, which reads them
from the changefeed of each database and publishes them under the names in `channel_names`. `stored_setting` shares
`notify-keyspace-events` between gateways. `first_changes` keeps the first events of a new table from being lost.
"""
