"""`zkv up`: runs a local cluster. It checks the ports, starts the processes, and prints their addresses."""

import logging
import os
import shlex
import shutil
import signal
import sys
import time
from collections.abc import Mapping
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from pathlib import Path
from types import FrameType
from typing import Annotated

import typer

import zkv
from zkv.cli.cluster.status import load_cluster_state
from zkv.cli.options import HOSTS_VARIABLE, TABLE, AllowHostOption
from zkv.cli.processes.up_nodes import change_node
from zkv.cli.render import note, show_table
from zkv.cli.terminal import escaping_output
from zkv.errors import ConditionFailed, InvalidRequest, NotPossible, StartError, ZkvError
from zkv.local.cluster import HOST, LocalCluster
from zkv.local.cluster_log import LOG_FILE
from zkv.local.data_dir import lock_data_dir
from zkv.local.gateway import ADDRESSES, EXAMPLES, GATEWAY, LocalGateway
from zkv.local.health import serves
from zkv.local.nodes import LocalNodes, added_nodes, forget_removed_nodes
from zkv.local.orders import Action, Done, Order, drop_orders, execute_orders
from zkv.local.ports import check_ports
from zkv.local.procfile import Command, Processes, read_procfile
from zkv.net.keys import ADMIN_FILE, NODE_FILE, VARIABLE, add_client_file, make_key_files
from zkv.server.logs import queue_stderr
from zkv.server.settings import (
    without_settings,
)

_PORT = 7400
_POLL_S = 0.2
_WARNING_S = 30.0
_KEY, _VALUE = b"greeting", b"hello from zkv"
_SHOWN_BYTES = 60


def _node_names(context: typer.Context) -> list[str]:
    data = context.params.get("data") or Path("data/ha" if context.params.get("ha") else "data")
    return sorted(path.name for path in data.glob("node*"))


def up(
    action: Annotated[
        Action | None,
        typer.Argument(metavar="[ACTION]", help="add, stop, kill or start: change a node of the running cluster."),
    ] = None,
    node: Annotated[
        str | None, typer.Argument(metavar="[NODE]", help="Node to stop, kill or start.", autocompletion=_node_names)
    ] = None,
    procfile: Annotated[
        Path | None, typer.Option(exists=True, dir_okay=False, help="Run the processes of this Procfile instead.")
    ] = None,
    data: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Parent of the data directories; default: `data`.")
    ] = None,
    port: Annotated[int, typer.Option(metavar="BASE", min=1, max=65_485, help="First port.")] = _PORT,
    ha: Annotated[bool, typer.Option("--ha", help="Run three coordinators and five nodes.")] = False,
    gateway: Annotated[
        bool, typer.Option("--gateway/--no-gateway", help="Also serve HTTP and other protocols, where ports are free.")
    ] = True,
    secure: Annotated[
        bool,
        typer.Option(
            "--secure", help="Accept only clients with keys. The first start makes them in the data directory."
        ),
    ] = False,
    allow_host: AllowHostOption = None,
) -> None:
    """Run a coordinator and three nodes on this machine until Ctrl-C.

    All listen on 127.0.0.1. The coordinator has the ports BASE and BASE+1, and the nodes BASE+10, +20 and +30. --ha
    adds BASE+2 to +5, +40 and +50. A gateway serves HTTP at BASE+80. Where the ports are free, it serves Redis at 6379,
    MongoDB at 27017 to 27019, a mongos at 27020, and the course's routes from 5001. A crashed process is restarted.
    The terminal shows warnings and errors. The whole log is `up.log` in the data directory.

    In a second shell, ACTION changes a node. `add` starts a further one, up to node7, which later runs start, too.
    `stop` sends SIGTERM, and `kill` SIGKILL. After these signals from any sender, a node stays down until `start`.

    Example: zkv up --data /tmp/second --port 7500
    Example: zkv up --ha
    Example: zkv up --secure
    Example: zkv up kill node3
    """
    if procfile is not None:
        procfile = procfile.with_name("Procfile.ha").absolute() if ha else procfile.absolute()
    default = Path("data") if procfile is None else procfile.parent / "data"
    directory = (default / "ha" if ha else default) if data is None else data
    if action is not None:
        if procfile is not None or port != _PORT or not gateway or secure or allow_host:
            raise InvalidRequest(f"`zkv up {action}` takes only --data and --ha")
        change_node(directory, action, node)
        return
    cluster = LocalCluster(port, ha)
    if allow_host:
        os.environ[HOSTS_VARIABLE] = " ".join(allow_host)  # so that the gateway of a Procfile gets it, too
    raise typer.Exit(_run_cluster(cluster, directory.absolute(), procfile, with_gateway=gateway, secure=secure))


def _run_cluster(
    cluster: LocalCluster,
    data: Path,
    procfile: Path | None = None,
    *,
    with_gateway: bool = True,
    secure: bool = False,
) -> int:
    """Run the local cluster with its files in `data` until SIGINT, SIGTERM or SIGHUP, and return the exit status 0.

    With `procfile`, its commands run instead of the built-in ones, and must start the same processes. `secure` makes
    keys if there are none. A data directory with keys is always secured. Raises StartError if the cluster cannot start,
    or if it stops without such a signal.
    """
    lock = lock_data_dir(data)
    try:
        drop_orders(data)
        if procfile is None:
            cluster = replace(cluster, added=added_nodes(data))
        check_ports(cluster.ports, HOST)
        if secure and not (data / ADMIN_FILE).exists():
            make_key_files(data)
        add_client_file(data)
        commands: dict[str, Command] = {**(cluster.commands(data) if procfile is None else read_procfile(procfile))}
        gateway = LocalGateway(cluster) if with_gateway else None
        if gateway is None:
            commands.pop(GATEWAY, None)
        elif procfile is None:
            keys = ["--keys", str(data / ADMIN_FILE)] if (data / ADMIN_FILE).exists() else []
            commands |= {name: [*words, *keys] for name, words in gateway.commands().items()}
        directory = data if procfile is None else procfile.parent
        return _Run(cluster, commands, directory, data, gateway, has_own_nodes=procfile is None).run()
    finally:
        lock.close()


class _Run:
    """Starts the processes of `zkv up`, prints how to use them, and stops them at SIGINT, SIGTERM or SIGHUP.

    Meanwhile it executes the orders of `zkv up add|stop|kill|start`. The constructor installs the signal handlers.
    """

    def __init__(
        self,
        cluster: LocalCluster,
        commands: Mapping[str, Command],
        directory: Path,
        data: Path,
        gateway: LocalGateway | None = None,
        *,
        has_own_nodes: bool = True,
    ) -> None:
        self._data = data
        self._cluster = cluster
        self._gateway = gateway if GATEWAY in commands else None
        self._coordinators = [f"{HOST}:{port}" for port in cluster.coordinators.values()]
        self._nodes = [f"{HOST}:{port}" for port in cluster.nodes.values()]
        self._stopping = False
        self._keys = data / ADMIN_FILE if (data / ADMIN_FILE).exists() else None
        environment = without_settings(os.environ) | {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ.get('PATH', os.defpath)}",  # has `zkv`
            "PYTHONUNBUFFERED": "1",
            "ZKV_DATA": str(data),  # this and the next one are for Procfiles
            "ZKV_PORT": str(cluster.port),
            "ZKV_COORDINATOR_OPTIONS": "" if any(data.glob("*/identity.json")) else "--new-cluster",
        }
        if self._keys is not None:
            environment[VARIABLE] = str(data / NODE_FILE)
        optional = cluster.nodes if has_own_nodes else ()
        self._processes = Processes(commands, directory, environment, data, optional, stopped_first=[GATEWAY])
        course_port = self._gateway.course_port if self._gateway is not None else 0
        self._execute = LocalNodes(cluster, data, self._processes, course_port).execute if has_own_nodes else _refuse
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, self._stop)
        if (
            signal.getsignal(signal.SIGHUP) != signal.SIG_IGN
        ):  # `nohup` ignores SIGHUP, so that the cluster survives a logout
            signal.signal(signal.SIGHUP, self._stop)

    def run(self) -> int:
        queue_stderr(logging.Formatter("zkv: %(message)s"))
        log = _from_here(self._data / LOG_FILE)
        with self._processes:
            with redirect_stdout(self._processes.stdout()), escaping_output():
                print(f"Starting the cluster. Its log is {log}; warnings and errors also appear here.", flush=True)
                if self._wait_until_serving():
                    self._print_cluster()
            self._processes.show_warnings()
            while not self._stopping and not self._processes.stop_reason():
                execute_orders(self._data, self._execute)
                time.sleep(_POLL_S)
            reason = self._processes.stop_reason()
            self._forget_removed_nodes()
        if not self._stopping:
            raise StartError(f"all processes were stopped: {reason}", advice=f"see the last lines of {log}")
        note("stopped; the data is kept")
        return 0

    def _forget_removed_nodes(self) -> None:
        if added_nodes(self._data) and (exited := self._processes.exited()):
            with suppress(ZkvError), zkv.connect(*self._coordinators, timeout_s=2.0, keys=self._keys) as client:
                forget_removed_nodes(self._data, client.shard_map(), exited)

    def _wait_until_serving(self) -> bool:
        """Return True when the cluster serves, or False if it stops before."""
        warn_at = time.monotonic() + _WARNING_S
        while not self._stopping and not self._processes.stop_reason():
            execute_orders(self._data, self._execute)
            problem = self._problem()
            if not problem:
                return True
            if time.monotonic() > warn_at:
                warn_at += _WARNING_S
                self._processes.show_warnings()
                note(f"zkv: still waiting for the cluster to serve: {problem}")
            time.sleep(_POLL_S)
        return False

    def _problem(self) -> str:
        """Return why the cluster does not serve, or an empty string if it does."""
        try:
            with zkv.connect(*self._coordinators, timeout_s=2.0, keys=self._keys) as client:
                return "" if serves(client) else "a shard has no leader"
        except ZkvError as error:
            return error.what

    def _print_cluster(self) -> None:
        """Write a key through one node and read it through another. Print the addresses, next steps and nodes."""
        try:
            with zkv.connect(*self._coordinators, keys=self._keys) as client:
                state = load_cluster_state(client)
            has_table = state.map.table(TABLE) is not None
            text = self._write_and_read() if has_table else f"The table {TABLE!r} was dropped."
        except ZkvError as error:
            note(f"zkv: the cluster serves, but the first write and read failed: {error}")
            return
        served = self._gateway.served(lambda: self._stopping) if self._gateway is not None else {}
        self._print_addresses(served)
        self._print_next_commands(served, has_table=has_table)
        names = ["id", "state", "address", "shards"]
        show_table(names, [[row[name] for name in names] for row in state.node_rows()])
        print(f"\n{text}\nPress Ctrl-C to stop the cluster. The data is kept.\n", flush=True)

    def _print_addresses(self, served: Mapping[str, int]) -> None:
        addresses = {"Python client and zkv": ",".join(self._coordinators)}
        addresses |= {ADDRESSES[name][0]: ADDRESSES[name][1].format(port=port) for name, port in served.items()}
        print("\nThe cluster serves:\n")
        for title, address in addresses.items():
            print(f"  {title:<{max(map(len, addresses))}}  {address}")

    def _print_next_commands(self, served: Mapping[str, int], *, has_table: bool) -> None:
        is_default = self._cluster.port == _PORT and not self._cluster.ha
        option = "" if is_default else f" --address {','.join(self._coordinators)}"
        option += f" --keys {shlex.quote(str(_from_here(self._keys)))}" if self._keys is not None else ""
        commands = ("get greeting", "locate greeting", "status") if has_table else (f"table create {TABLE}", "status")
        print("\nNext commands to try:\n")
        for command in commands:
            print(f"  {_own_command('zkv')} {command}{option}")
        for name, port in served.items():
            print(f"  {EXAMPLES[name].format(port=port, python=_own_command('python'))}")
        print()

    def _write_and_read(self) -> str:
        """Write the greeting key through node1 unless it exists, read it through node2, and return a line on both."""
        with zkv.connect(self._nodes[0], direct=False, keys=self._keys) as first:
            try:
                version, verb = first.put(_KEY, _VALUE, if_absent=True), "Wrote"
            except ConditionFailed as exists:
                version, verb = exists.version or 0, "Found"
        with zkv.connect(self._nodes[1], direct=False, keys=self._keys) as second:
            value = second.get(_KEY) or b""
        text = value[:_SHOWN_BYTES].decode(errors="replace")
        return f"{verb} {_KEY.decode()!r} (version {version}) through node1; read {text!r} through node2."

    def _stop(self, number: int, frame: FrameType | None) -> None:
        del number, frame
        self._stopping = True


def _refuse(order: Order) -> Done:
    raise NotPossible(f"`zkv up --procfile` cannot {order.action} a node", advice="run `zkv up` without --procfile")


def _own_command(name: str) -> str:
    """Return what to type in another shell to run the program `name` of this environment, such as zkv or python.

    That is the bare name if PATH finds this program, or else its path.
    """
    path = Path(sys.executable).with_name(name)
    if shutil.which(name) == str(path):
        return name
    return str(_from_here(path))


def _from_here(path: Path) -> Path:
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path
