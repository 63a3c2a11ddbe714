"""All decisions of a client, without sockets, threads or a clock. `zkv.client` and the simulator run this code.

Begin with `router`, and follow a request. `operations` or `admin` builds it. `shard_lookup` cuts it into one part for
each shard and queues the parts. `sending` packs them into request groups and frames. `replies` and `timeouts` end or
retry each attempt by the rules of `retry_policy`, and `results` collects the outcome. `write_sessions` numbers the
writes, so that a retry is applied once. A single call can bypass the queues (`shortcut`).

Operations of several requests, such as locks and transactions, are generators (`steps`), which the synchronous
and the asyncio client both run. `zkv.core.apps` builds on them.
"""
