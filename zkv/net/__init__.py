"""The network and the clocks, for clients and servers alike: ZeroMQ sockets, their encryption, and waiting for them.

Begin with `sockets`, which creates every socket and sets its options. `poller` waits for messages, `socket_io` receives
and sends them without blocking, and `send_buffer` bounds what a slow reader can pile up. `keys`, `key_rotation` and
`access` secure a cluster. `clock` and `machine` provide the time and random numbers that the core must not read itself.

Host names are resolved outside libzmq, whose resolver blocks all connections. So zkv follows address changes itself.
"""
