"""Faults in the gateways and in the locks of clients: at least one for each way to break a promise."""

from tests.mutants.mutant import Edit, Mutant

_REDIS = "zkv/gateway/redis/"
_STORE = "zkv/documents/store/"
_ATTEMPTS = _REDIS + "engine/attempts.py"
_SHORTCUT = _REDIS + "engine/shortcut/"

FAULTS = (
    Mutant(
        "tracking connection takes the short path",
        "73",
        "a client keeps a stale value in its cache",
        (Edit(_REDIS + "server/sessions/session.py", "self._overdue or self.tracking is not None:", "self._overdue:"),),
        include=("redis tracking", "quiet"),
    ),
    Mutant(
        "tracking ignores a change during the read",
        "73",
        "a client keeps a stale value in its cache",
        (Edit(_REDIS + "engine/tracking/tracked_keys.py", "reader.invalidate(head, last.version)", "pass"),),
        seeds=0,
        why="the last change of a key rarely overtakes the reply of a read",
        tests=("tests/gateway/redis/test_tracking.py",),
    ),
    Mutant(
        "gateway takes a written reply as acknowledged",
        "71",
        "a job is lost with its worker's connection",
        (
            Edit(
                _REDIS + "server/connection.py",
                "self._deliveries.written(self.written_bytes)",
                "self._deliveries.written(0); self._deliveries.acknowledge(0)",
            ),
        ),
        include=("redis jobs", "quiet"),
        tests=("tests/gateway/redis/test_redelivery.py",),
    ),
    Mutant(
        "expired field is hidden without a record",
        "72",
        "a gateway with an earlier clock shows the field again",
        (
            Edit(
                _REDIS + "model/collections.py",
                "<= self.now_ms:\n            raise UnrecordedExpiry(())",
                "<= self.now_ms:\n            return False",
            ),
        ),
        seeds=0,
        tests=("tests/gateway/redis/test_field_ttls.py",),
        why="the simulator's gateways have one time of day",
    ),
    Mutant(
        "expired field is shown until it is deleted",
        "72",
        "a field outlives its TTL",
        (Edit(_REDIS + "model/collections.py", "return bool(item[2] > self.times.expired_ms)", "return True"),),
        include=("redis fields", "quiet"),
    ),
    Mutant(
        "gateway keeps its first view of the Redis Cluster",
        "69",
        "clients do not learn of a gateway that has started later",
        (Edit(_REDIS + "server/topology/members.py", ', keep_running("redis", self._follow)]', "]"),),
        include=("redis failover", "quiet"),
    ),
    Mutant(
        "flush does not require that a database stays without a table",
        "41",
        "FLUSHALL keeps the first key of a database and deletes a later key of another",
        (Edit(_REDIS + "cluster/cluster_rows.py", "checks = unused_checks(unused)", "checks = unused_checks(())"),),
        seeds=0,
        tests=("tests/gateway/redis/test_absent_tables.py",),
        why="a table must be created between the scan and the commit",
    ),
    Mutant(
        "gateway redirects by an outdated view",
        "69",
        "two gateways send a client in a circle",
        (Edit(_REDIS + "server/topology/modes.py", " or not self._is_current()", ""),),
        seeds=0,
        tests=("tests/gateway/redis/test_modes.py",),
        why="a circle needs three gateways",
    ),
    Mutant(
        "pop sends a large element from its deleted page",
        "44",
        "a slow client loses the job that it has taken",
        (Edit(_REDIS + "commands/registry.py", "is_copied=self.may_write", "is_copied=False"),),
        seeds=0,
        tests=("tests/gateway/redis/test_large_elements.py",),
        why="the simulator's clients read a reply before the shard deletes the pieces",
    ),
    Mutant(
        "console overwrites what its user has not seen",
        "40",
        "an edit in the console loses the write of another client",
        (Edit("zkv/gateway/dashboard/sources.py", "if self.seen not in (present, ANY):", "if False:"),),
        seeds=0,
        tests=("tests/gateway/dashboard/test_redis_keys.py",),
        why="the simulator has no HTTP gateway",
    ),
    Mutant(
        "status has the hot keys of all tables",
        "45",
        "a user sees keys of a table without the right to read it",
        (Edit("zkv/core/node/stats/hot_keys.py", " or not may_read(table.name)", ""),),
        seeds=0,
        tests=("tests/core/node/test_users.py",),
        why="no simulated user reads a status",
    ),
    Mutant(
        "gateway expires a key without an event",
        "67",
        "a subscriber misses `expired`",
        (Edit(_REDIS + "model/expired_keys.py", 'if "x" not in flags:', "if True:"),),
        include=("redis events", "quiet"),
        tests=("tests/gateway/redis/test_events.py",),
    ),
    Mutant(
        "capped insert ignores other writers",
        "64",
        "two documents get one place, and cursors miss one",
        (
            Edit(
                _STORE + "capped/writes.py",
                "[totals.put(collection), ",
                "[Put(totals_key(collection), totals.put(collection).value), ",
            ),
            Edit(_STORE + "capped/writes.py", "import Delete", "import Delete, Put"),
        ),
        seeds=0,
        tests=("tests/documents/store/test_capped.py",),
        why="it needs inserts through two gateways within one round trip",
    ),
    Mutant(
        "stream skips the changes from before a cut",
        "65",
        "a change stream that lags loses events",
        (Edit(_STORE + "change_streams/feed.py", "and one.position < end]", "and not one.position]"),),
        include=("mongo growth", "quiet"),
        tests=("tests/documents/store/test_spreading.py",),
    ),
    Mutant(
        "Redis reply from a cached row",
        "40",
        "a command misses a write through another gateway",
        (
            Edit(
                _ATTEMPTS, "if used.assumed and (writes is None or view.expired):", "if used.assumed and view.expired:"
            ),
        ),
        include=("redis model", "quiet"),
    ),
    Mutant(
        "short command trusts its cached row",
        "40",
        "INCR loses the increments of another gateway",
        (
            Edit(
                _SHORTCUT + "writes.py",
                "put_operation(key, row, version=version, ttl_ms",
                "put_operation(key, row, ttl_ms",
            ),
        ),
        include=("redis registers", "quiet"),
    ),
    Mutant(
        "short command is executed again after any error",
        "40",
        "INCR takes effect twice",
        (Edit(_SHORTCUT + "writes.py", "reply = reply_after(outcome)\n", "reply = None\n"),),
        seeds=0,
        tests=("tests/gateway/redis/test_short_commands.py",),
        why="it needs an outage of seconds that begins after the commit",
    ),
    Mutant(
        "hit ignores the state of its connection",
        "45",
        "a client without the right reads cached keys",
        (
            Edit(
                _SHORTCUT + "shortcut.py",
                "or not session.may_take_shortcut:",
                "or (write and not session.may_take_shortcut):",
            ),
        ),
        seeds=0,
        tests=("tests/gateway/test_read_cache.py",),
        why="the simulated gateways have no users",
    ),
    Mutant(
        "find by _id trusts the cached collection",
        "40",
        "a document of a dropped collection is found, or one of its successor is not",
        (
            Edit(
                _STORE + "reading/id_cursor.py",
                "if is_current(self._collection, self.bucket, rows[self.index_key]) else None",
                "",
            ),
        ),
        seeds=0,
        tests=("tests/gateway/test_read_cache.py",),
        why="few finds of a load follow a drop through another gateway",
    ),
    Mutant(
        "changed Redis string keeps its old pieces",
        "40",
        "APPEND to a large string is acknowledged and lost",
        (
            Edit(
                _REDIS + "model/large_strings.py",
                "only = self.parts[0] if len(self.parts) == 1 else None",
                "only = self.parts[0]",
            ),
        ),
        include=("redis appends", "quiet"),
    ),
    Mutant(
        "Redis exception from a cached row",
        "40",
        "a queue stops working on one gateway",
        (
            Edit(
                _ATTEMPTS,
                "elif await self._confirm_refusal(view):",
                "else:",
            ),
        ),
        include=("redis queue", "quiet"),
    ),
    Mutant(
        "cached catalogue is trusted",
        "40",
        "createIndexes replies that a unique index exists, and duplicates are accepted",
        (
            Edit(
                _STORE + "catalogue.py",
                "if all(is_current(known, bucket, rows[key]) for bucket, key in enumerate(keys)):",
                "if True:",
            ),
        ),
        include=("mongo model", "quiet"),
    ),
    Mutant(
        "flushed database counts versions from 1",
        "37",
        "flushed data returns from the cache of a gateway",
        (
            Edit(
                "zkv/core/coordinator/admin/first_versions.py",
                "if changeset.version_floor is None or not self._may_have_existed(name):",
                "if True:",
            ),
        ),
        include=("redis model", "quiet"),
    ),
    Mutant(
        "Redis reads of several shards are not checked",
        "41",
        "MGET sees half of a transaction",
        (Edit(_ATTEMPTS, "return self._used.is_one_moment or await self._rows.hold(view.required)", "return True"),),
        include=("redis bank", "resharding", "quiet"),
    ),
    Mutant(
        "transaction does not check its earlier reads",
        "41",
        "the function of a transaction sees half of another one",
        (Edit(_STORE + "transactions/reads.py", "        if self._is_checked:\n", "        if True:\n"),),
        include=("mongo bank", "quiet"),
    ),
    Mutant(
        "retry ignores the outcome of the first attempt",
        "42",
        "a write takes effect twice",
        (Edit(_STORE + "sessions.py", "return row.outcome(self.id.number, statement)", "return None"),),
        include=("mongo appends", "quiet"),
    ),
    Mutant(
        "unready index is listed",
        "43",
        "a listed index cannot be used, or admits duplicates",
        (
            Edit(
                _STORE + "administration.py",
                "for index in collection.ready_indexes:",
                "for index in collection.indexes:",
            ),
        ),
        include=("mongo indexes", "kill gateway"),
    ),
    Mutant(
        "index build does not check the row of descriptions",
        "43",
        "an index keeps the entry of a value that an update has replaced",
        (Edit(_STORE + "indexes/backfill.py", "batch += [marker] if marker is not None else []", "pass"),),
        seeds=0,
        tests=("tests/documents/store/test_plans.py",),
        why="it needs one update within a page, after a page without any",
    ),
    Mutant(
        "gateway changes entries of another library version",
        "43",
        "a unique index with a collation admits duplicates",
        (Edit(_STORE + "indexes/entries.py", "if index.library:", "if False:"),),
        seeds=0,
        tests=("tests/documents/store/test_libraries.py",),
        why="simulated gateways have the same libraries",
    ),
    Mutant(
        "rows of a drop stay after its gateway has ended",
        "43",
        "the documents of a dropped collection use space for ever",
        (Edit(_STORE + "housekeeping.py", ", garbage.collect_garbage()]", "]"),),
        include=("mongo model", "quiet"),
    ),
    Mutant(
        "cursor ignores the drop of its collection",
        "44",
        "a cursor ends early without an error",
        (
            Edit(
                _STORE + "reading/open_collection.py",
                "if found is None or not found.continues(known):\n            raise ChangedCollection",
                "if found is None or not found.continues(known):\n            return",
            ),
        ),
        include=("mongo model", "quiet"),
    ),
    Mutant(
        "SETs of a pipeline are separate writes",
        "44",
        "other clients see the SETs of a pipeline in another order",
        (
            Edit(
                _REDIS + "engine/shortcut/write_groups.py",
                "commit = self._client.ask(request, timeout_s=limits.REQUEST_S)",
                "commit = asyncio.gather(*[self._client.ask(commit_request((), [put])) for put in request.items])",
            ),
        ),
        include=("redis pipelines", "resharding", "quiet"),
    ),
    Mutant(
        "scan leaves a slot when the key of its cursor is gone",
        "44",
        "a pass of SCAN that changes its gateway misses keys",
        (Edit(_REDIS + "model/key_cursors.py", '(r.slot_prefix(slot), b"") if', '(r.slot_prefix(slot + 1), b"") if'),),
        seeds=0,
        tests=("tests/gateway/redis/test_scan.py",),
        why="few steps of a load delete the key of a cursor and then change the gateway",
    ),
    Mutant(
        "rename of a large key writes no owner row",
        "66",
        "the sweeper deletes the pages of a renamed key",
        (Edit(_REDIS + "model/view.py", "[Put(prefix, head)] if is_moved else []", "[Put(prefix, head)][:0]"),),
        include=("redis trees", "quiet"),
    ),
    Mutant(
        "stored time of expiry is ignored",
        "44",
        "a key lives on after an outage or a restore",
        (Edit(_REDIS + "model/rows.py", "return 0 < expiry_of(row) <= at_ms", "return False"),),
        include=("redis model", "quiet"),
    ),
    Mutant(
        "new gateway does not wait until the others know it",
        "44",
        "a connected subscriber misses messages",
        (
            Edit(
                _REDIS + "cluster/peers.py",
                "if await self._scan_gateways():",
                "if await self._scan_gateways() is None:",
            ),
        ),
        include=("redis channel", "kill gateway"),
    ),
    Mutant(
        "put of a lease misses a renewal",
        "34",
        "the keys of a busy lease expire inside its block",
        (Edit("zkv/core/client/transactions/leases.py", "if self._expires_ms > expires_ms:", "if False:"),),
        seeds=0,
        tests=("tests/core/client/test_leases.py",),
        why="the simulator has no load of leases",
    ),
    Mutant(
        "transaction accepts another result of a search",
        "41",
        "a transaction misses a new document that matches its filter",
        (
            Edit(
                _STORE + "transactions/searches.py",
                "for found in pages.values()) != search.found:",
                "for found in ()):",
            ),
        ),
        include=("mongo bank", "quiet"),
    ),
    Mutant(
        "import forgets the documents that a unique index has refused",
        "62",
        "an import is complete without some documents",
        (
            Edit(
                "zkv/moving/mongo/mongo_move.py", "if refused != copy.refused:", "if len(refused) < len(copy.refused):"
            ),
        ),
        seeds=0,
        tests=("tests/moving/test_mongo_move.py",),
        why="the simulator has no other database",
    ),
    Mutant(
        "import of an RDB file continues after the keys that it has only begun to write",
        "62",
        "an import is complete without some keys",
        (Edit("zkv/moving/redis/file_move.py", "if self._read <= self._written:", "if self._read <= self._begun:"),),
        seeds=0,
        tests=("tests/moving/test_redis_files.py",),
        why="the simulator has no other database",
    ),
    Mutant(
        "import takes a replica with a link for one with all writes",
        "62",
        "an import is complete without the last writes",
        (Edit("zkv/moving/redis/replicas.py", 'int(primary["master_repl_offset"])', "offset"),),
        seeds=0,
        tests=("tests/moving/test_replicas.py",),
        why="the simulator has no other database",
    ),
    Mutant(
        "sort forgets its last documents after a spill",
        "44",
        "a large sort, group or join lacks documents",
        (Edit("zkv/documents/spilling/sorter.py", "    if chunk:\n        yield chunk, size\n", ""),),
        seeds=0,
        tests=("tests/documents/store/test_spilling.py",),
        why="only some seeds have chunks of several documents",
    ),
    Mutant(
        "stages after a view have its rights",
        "45",
        "a reader of a view joins any collection",
        (
            Edit(
                _STORE + "views/reads.py",
                "        require_rights(self.state, view.namespace, pipeline)\n",
                "        pass\n",
            ),
            Edit(_STORE + "aggregates.py", "    require_rights(state, namespace, pipeline)\n", ""),
        ),
        seeds=0,
        tests=("tests/gateway/mongo/test_views.py",),
        why="the simulator has no users",
    ),
)
