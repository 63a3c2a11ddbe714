"""Requests of administrators to the leading coordinator, with one module for each kind of request.

A request waits in a `pending.PendingRequests`. Its `apply_to` writes the wanted change into the next map command, and
the reply follows when the committed state shows that change. `requests` routes each message to its kind, and `access`
checks the sender's rights first. Begin with `pending`, then read `tables`.
"""
