"""What the connections of all protocols share: flow control, time slices, and limits on memory and time.

Begin with `connection`, the base class that each protocol extends. `connection_limits` keeps all connections of the
process, and closes some if they use too much memory. `incoming_values` streams a large value from a client to the
cluster, and `unsent_replies` queues the replies that a slow client has not read.
"""
