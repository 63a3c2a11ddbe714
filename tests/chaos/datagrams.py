"""Sends datagrams between network namespaces, before, during and after a cut: `python -m tests.chaos.datagrams`.

It runs as its own process, because it leaves the system's network for good. Each process sends a datagram to each other
one. Each datagram that arrives prints a line on stdout. The process starts itself with the arguments `receive` and
`send`.
"""

import socket
import subprocess
import sys
from collections.abc import Sequence

from zkv.lab.chaos import isolation
from zkv.lab.chaos.namespaces import Namespaces
from zkv.testing.links.network import CLIENTS

NAMES = ("coordinator", "node1", "node2")
CUT = [("node1", "coordinator"), ("node2", "coordinator"), ("coordinator", "node2"), (CLIENTS, "node1")]
LINKS = [(source, target) for source in (CLIENTS, *NAMES) for target in NAMES if source != target]
_PORT = 7000


def main() -> None:
    """Run the three rounds."""
    reason = isolation.enter()
    if reason:
        print_line(f"not permitted: {reason}")
        return
    network = Namespaces(NAMES)
    receivers = {name: start(network, name, "receive") for name in NAMES}
    for receiver in receivers.values():
        assert receiver.stdout is not None
        assert receiver.stdout.readline() == "ready\n"
    send_all(network, "before")
    network.cut(CUT)
    send_all(network, "cut")
    assert network.slow("node1") != ""
    network.heal()
    send_all(network, "after")
    send_from(network, CLIENTS, NAMES, "over")
    for name, receiver in receivers.items():
        for line in receiver.communicate(timeout=60)[0].splitlines():
            print_line(f"{name} received {line}")
    network.close()


def send_all(network: Namespaces, when: str) -> None:
    for source in (CLIENTS, *NAMES):
        targets = [target for sender, target in LINKS if sender == source]
        send_from(network, source, targets, f"{source} {when}")


def send_from(network: Namespaces, source: str, targets: Sequence[str], text: str) -> None:
    hosts = [network.places[target].listen.partition(":")[0] for target in targets]
    assert start(network, source, "send", text, *hosts).wait() == 0


def start(network: Namespaces, name: str, *arguments: str) -> "subprocess.Popen[str]":
    within = () if name == CLIENTS else network.places[name].within
    command = [*within, sys.executable, "-m", "tests.chaos.datagrams", *arguments]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def receive() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as receiver:
        receiver.bind(("0.0.0.0", _PORT))
        receiver.settimeout(100)
        print_line("ready")
        while (datagram := receiver.recv(100)) != b"over":
            print_line(datagram.decode())


def send(text: str, *hosts: str) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for host in hosts:
            sender.sendto(text.encode(), (host, _PORT))


def print_line(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    if sys.argv[1:2] == ["receive"]:
        receive()
    elif sys.argv[1:2] == ["send"]:
        send(*sys.argv[2:])
    else:
        main()
