"""The client's read cache, whose hits are as current as a read from the leader (rule 61).

A leader grants a cache the right to keep a row, under a lease that the cache renews. A write to that row waits until
the cache has released it, or the lease has ended. `read_cache` has the rows and answers reads in any thread. `holder`
runs in the router's thread, and speaks with the leaders.
"""
