"""Packs the queued requests of a turn into as few messages as possible.

`shard_queue` holds the parts for one shard and cuts them into request groups. `batcher` turns each request group into
an attempt, which `in_flight` tracks, and `outbox` puts all request groups for one node into a frame. `frame_gate` holds
small requests back briefly, so that they share a frame. Begin with `batcher`.
"""
