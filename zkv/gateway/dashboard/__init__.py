"""The console: the page for browsers that each HTTP gateway serves, and the routes from which the page reads.

`page` joins the files `page.*` into one response. `dashboard` serves that page and the stream of the cluster's state,
which `overview_stream` encodes. Begin with `console`, which has all other routes and checks their rights. It lists and
edits data through a `sources.Source`: `rows`, `redis_keys` or `documents`. `key_search` decides what a search finds,
and `texts` shows stored bytes as text. `queues` has the work queues, and `tenants` the tenants of apps. Each gateway
keeps two lists in memory: the request rates in `history`, and in `recent_events` the events that `cluster_changes`
finds.
"""
