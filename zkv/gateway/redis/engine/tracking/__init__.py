"""CLIENT TRACKING: finds out when a key changes that a client has cached.

Begin with `tracked_keys`, which knows the connections that have read each key. It learns of writes through other
gateways from `changes`, which follows the changefeed of a database. `server.sessions.invalidations` sends the messages.
"""
