"""Takes the place of the AsyncClient through which the shortcut sends its requests."""

import asyncio
from functools import partial

from zkv.client.io.read_cache import NO_CACHE
from zkv.core.client.request import READ, CommitRequest, ReplyInfo
from zkv.core.shard.key_layout import pack_row
from zkv.gateway.redis.engine.shortcut.caller import pass_outcome
from zkv.gateway.redis.model.rows import encode_string

REPLY = ReplyInfo(1, "node1")


class ShortcutClient:
    """Notes the requests that it gets, and answers them at once: with `error`, or each key has the row `value`.

    `value` can also be a function of the row key. `has_shards`: each key has a reply of its own. `step`: how much the
    versions rise with each request. `before` is called with each request before its answer. `error` can be a function
    of the request, too. `starts`: the first keys of the shards.
    """

    _cache = NO_CACHE
    starts = ()

    def __init__(self, error=None, value=None, *, has_shards=False, step=0, before=lambda request: None):
        self._io = self
        self.requests = []
        self.error, self.value, self.has_shards, self.step = error, value or encode_string(b"old"), has_shards, step
        self.before = before

    def shard_starts(self, table):
        return self.starts

    def call(self, request, timeout_ms, done):
        self.ask(request, timeout_s=timeout_ms / 1_000).add_done_callback(partial(pass_outcome, done))

    def ask(self, request, *, timeout_s):
        assert timeout_s < 5
        self.requests.append(request)
        self.before(request)
        future = asyncio.Future()
        error = self.error(request) if callable(self.error) else self.error
        if error is not None:
            future.set_exception(error)
        else:
            future.set_result(self._result(request))
        return future

    def _result(self, request):
        if isinstance(request, CommitRequest):
            return None
        if request.kind != READ and not request.single:
            return {put.key: 1 for put in request.items}
        if request.kind != READ:
            return request.convert(1, REPLY)
        stored = [self._row(key) for key in request.items]
        if request.single:
            return request.convert(stored[0], REPLY)
        rows = []
        for some in [[row] for row in stored] if self.has_shards else [stored]:
            rows += request.convert(some, REPLY)
            request.remaining -= len(some)
        self.kept = len([*filter(None, rows)])
        return dict(zip(request.items, rows, strict=True))

    def _row(self, key):
        value = self.value(key) if callable(self.value) else self.value
        return value and pack_row(1 + self.step * len(self.requests), value)
