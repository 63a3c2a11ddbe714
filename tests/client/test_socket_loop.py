"""The sockets follow the addresses in the map."""

from zkv.client.io.socket_loop import SocketLoop
from zkv.net.clock import now_ms
from zkv.testing.ports import ClaimedPorts


def test_invalid_address_in_map_is_ignored() -> None:
    with ClaimedPorts(3) as claimed:
        seed, coordinator, publisher = [f"127.0.0.1:{port}" for port in claimed.ports]
        turns = SocketLoop((seed,), direct=True)
        turns.router.endpoints.learn((), (f" {coordinator}",), (f"tcp://{publisher}",), now_ms())
        turns.send(now_ms())
        assert turns.wait(most_ms=0) == set()
        turns.close()
