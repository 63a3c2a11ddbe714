"""A secured cluster on several hosts with real TCP: distance, loss, thin links, slow disks and wrong clocks.

    with Hosts(gateways=[1]) as hosts:  # hosts 1 to 3 have a coordinator and a node; the block runs on host APP
        hosts.distance(APP, 150)        # a round trip between APP and each other host takes 150 ms

Each host is a network namespace without a name. Its only link is a TUN device to `router.c`, which knows no other
destination and needs no `netem` in the kernel. The machine's own namespace gets no traffic. Without root or `cc`, the
test is skipped.
"""

import contextlib
import ctypes
import fcntl
import json
import mmap
import os
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import pytest

import zkv
from zkv.lab.chaos.isolation import succeeds
from zkv.net.keys import PROCESS_KEYS

APP, LAPTOP = 8, 9  # hosts of clients
_ALL = range(1, 10)
_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


class Host(ctypes.Structure):
    """What a test can change at any time. The first three fields are by destination.

    After `idle_s`, a NAT forgets a connection.
    """

    _fields_ = [(name, ctypes.c_double * 10) for name in ("delay_s", "loss", "sent")] + [
        (name, ctypes.c_double) for name in ("bytes_per_s", "idle_s", "forgot_s", "flush_s", "stalled", "ahead_s")
    ]


def ip(host):
    return f"10.91.0.{host}"


def _checked(result):
    if result:
        raise OSError(ctypes.get_errno(), "cannot use a network namespace")


def _new_host(host):
    """Move this thread into a new namespace. Returns its descriptor and that of its link."""
    _checked(_libc.unshare(_NEWNET))
    link = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(link, 0x400454CA, struct.pack("16sH22x", b"eth0", 0x1001))
    with socket.socket() as control:
        for call, address in ((0x8916, ip(host)), (0x891C, "255.255.255.0")):
            fcntl.ioctl(control, call, struct.pack("16sH2x4s16x", b"eth0", socket.AF_INET, socket.inet_aton(address)))
        # Set the length of the queue, and bring both devices up.
        for call, name, value in ((0x8943, b"eth0", 10_000), (0x8914, b"eth0", 1), (0x8914, b"lo", 1)):
            fcntl.ioctl(control, call, struct.pack("16si20x", name, value))
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY), link


class Hosts:
    """`zones` has a letter for each node. Round trips begin at 2 ms, and flushes at `flush_ms`."""

    def __init__(self, zones="abc", gateways=(), flush_ms=2):
        self.zones, self.gateways, self.flush_ms, self.processes = zones, gateways, flush_ms, {}
        self.address = ",".join(f"{ip(n)}:7400" for n in (1, 2, 3))

    def __enter__(self):
        if not (os.access("/dev/net/tun", os.W_OK) and shutil.which("unshare") and succeeds("unshare", "-n", "true")):
            pytest.skip("needs root on Linux, for network namespaces")
        if not shutil.which("cc"):
            pytest.skip("needs `cc`")
        self._own_space = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self._descriptors = [self._own_space]
        self.home = Path(tempfile.mkdtemp(prefix="zkv-hosts-"))
        try:
            self._wire()
            if self.zones:
                self._deploy()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        self.kill(*self.processes)
        _checked(_libc.setns(self._own_space, _NEWNET))
        for descriptor in self._descriptors:
            os.close(descriptor)
        PROCESS_KEYS.clear()
        shutil.rmtree(self.home, ignore_errors=True)

    def __getitem__(self, host):
        return self._state[host]

    def _wire(self):
        for name, source, flags in (("router", "router.c", []), ("host.so", "machine.c", ["-shared", "-fPIC"])):
            command = ["cc", "-w", "-O2", *flags, "-o", self.home / name, Path(__file__).with_name(source), "-ldl"]
            subprocess.run(command, check=True)
        with (self.home / "state").open("w+b") as file:
            file.truncate(ctypes.sizeof(Host * 10))
            self._state = (Host * 10).from_buffer(mmap.mmap(file.fileno(), 0))
        self.environment = {**os.environ, "HOSTS_STATE": str(self.home / "state"), "COLUMNS": "200"}
        self._spaces, links = zip(*map(_new_host, _ALL), strict=True)
        self._descriptors += [*self._spaces, *links]
        _checked(_libc.setns(self._spaces[APP - 1], _NEWNET))
        command = [self.home / "router", *map(str, links)]
        self.processes["router"] = subprocess.Popen(
            command, stdin=subprocess.PIPE, pass_fds=links, env=self.environment
        )
        for host in _ALL:
            self.distance(host, 2)
            self[host].flush_s = self.flush_ms / 1e3

    def _deploy(self):
        self.zkv("keys", "init", "keys", check=True)
        self.environment |= {"ZKV_KEYS": "keys/admin.keys", "ZKV_ADDRESS": self.address}
        for n in (1, 2, 3):
            self.coordinator(n)
        for n in range(1, len(self.zones) + 1):
            self.node(n)
        self.zkv("health", "--wait", 60, check=True)
        self.zkv("tune", "--gather", "off", check=True)  # real hosts share no cores
        for n in self.gateways:
            self.gateway(n)
        for n in self.gateways:
            self.wait_for_port(n, 6379)

    def coordinator(self, n):
        group = ",".join(f"c{m}={ip(m)}:7400/7401" for m in (1, 2, 3))
        self._server(n, "coordinator", "--group", group, "--expect-nodes", len(self.zones))

    def node(self, n):
        self._server(n, "node", "--listen", f"{ip(n)}:7410", "--join", self.address, "--zone", self.zones[n - 1])

    def _server(self, n, role, *options):
        name, metrics = f"{role[0]}{n}", f"{ip(n)}:{7490 + (role == 'node')}"
        options += ("--id", name, "--data", name, "--keys", "keys/node.keys", "--metrics", metrics)
        self.start(name, n, sys.executable, "-m", "zkv", role, *options)

    def gateway(self, n, *options):
        ports = ["--redis", f"{ip(n)}:6379", "--mongo", f"{ip(n)}:27017", "--http", f"{ip(n)}:7480"]
        options += ("--trusted-network",)  # the cluster has no users
        self.start(f"g{n}", n, sys.executable, "-m", "zkv", "gateway", "--id", f"g{n}", *ports, *options)

    def start(self, name, host, *command):
        environment = {**self.environment, "LD_PRELOAD": str(self.home / "host.so"), "HOSTS_ME": str(host)}
        with self.on(host), (self.home / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(
                list(map(str, command)), cwd=self.home, env=environment, stdout=log, stderr=log
            )

    def kill(self, *names):
        for name in names:
            self.processes[name].kill()
            self.processes.pop(name).communicate()  # also closes its pipe

    def log(self, name):
        return (self.home / f"{name}.log").read_text()

    def wait_for_port(self, host, port):
        for _ in range(600):
            with contextlib.suppress(OSError), socket.create_connection((ip(host), port), 2):
                return
            time.sleep(0.05)
        raise TimeoutError(f"nothing listens at {ip(host)}:{port}")

    @contextlib.contextmanager
    def on(self, host):
        """Sockets, threads and processes that begin in this block belong to the host."""
        _checked(_libc.setns(self._spaces[host - 1], _NEWNET))
        try:
            yield
        finally:
            _checked(_libc.setns(self._spaces[APP - 1], _NEWNET))

    def zkv(self, *words, host=APP, check=False, seconds=100, stdin=""):
        """Run a command. Returns its exit code and output."""
        with self.on(host):
            command = [sys.executable, "-m", "zkv", *map(str, words)]
            done = subprocess.run(
                command,
                cwd=self.home,
                env=self.environment,
                input=stdin,
                capture_output=True,
                text=True,
                timeout=seconds,
            )
        if check and done.returncode:
            raise RuntimeError(f"zkv {words[0]} failed before the test: {(done.stdout + done.stderr).strip()}")
        return done.returncode, (done.stdout + done.stderr).strip()

    def connect(self, host=APP, **options):
        with self.on(host):
            return zkv.connect(self.address, keys=str(self.home / "keys/admin.keys"), **options)

    def shards(self, table):
        return json.loads(self.zkv("shards", "--table", table, "--json", check=True)[1])

    def distance(self, host, round_trip_ms, to=_ALL):
        for other in to:
            self[host].delay_s[other] = self[other].delay_s[host] = round_trip_ms / 2e3

    def lose(self, host, share, to=_ALL):
        for other in to:
            self[host].loss[other] = self[other].loss[host] = share

    def forget_connections(self, host):
        """Drop all further packets of the host's present connections, as a restarted NAT does."""
        self[host].forgot_s = time.monotonic()

    def thin(self, host, mbit):
        self[host].bytes_per_s = mbit * 125_000


class Load:
    """Calls `call(number)` in threads during a block, for 5 minutes at most. `calls` has (start, seconds, error)."""

    def __init__(self, call, threads=1, pause_s=0.02):
        self.calls, self._ended = [], threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(call, n, threads, pause_s), daemon=True) for n in range(threads)
        ]

    def __enter__(self):
        self.began = time.monotonic()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *error):
        self._ended.set()
        for thread in self._threads:
            thread.join(30)

    def _run(self, call, first, step, pause_s):
        for number in range(first, 200_000, step):
            if self._ended.wait(pause_s) or (start := time.monotonic()) > self.began + 300:
                return
            failure = None
            try:
                call(number)
            except Exception as error:
                failure = error
            self.calls.append((start - self.began, time.monotonic() - start, failure))

    @property
    def errors(self):
        return [error for _, _, error in self.calls if error]

    def ms(self, share):
        """The time within which this share of the calls has ended."""
        times = sorted(seconds for _, seconds, _ in self.calls) or [float("inf")]
        return times[round(share * (len(times) - 1))] * 1e3
