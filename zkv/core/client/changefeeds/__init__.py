"""The client's side of changefeeds, which `client.watch` returns.

Each shard has its own sequence of changes, so a feed keeps one position for each range of keys. `changefeed` has that
state, and `cursor` encodes it for callers. `polls` keeps one waiting request at each shard, and hands the changes to
the caller. `start_rounds` decides where a new feed begins.
`follower` reads the changes of collections on demand, for a copy.
"""
