"""The `zkv` command: the table of subcommands, and `run`, which turns an error into a line and an exit code."""

import os
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Annotated, Any, Final, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup
from typer.main import get_command, get_group

from zkv import errors
from zkv.cli.completion import rejoined
from zkv.cli.given_options import checked_arguments
from zkv.cli.options import FAILED, UNAVAILABLE, USAGE, add_keys_option
from zkv.cli.plain_values import pass_plain_values
from zkv.cli.render import discard, note
from zkv.cli.row_help import FORMATS_HELP, ROWS_HELP
from zkv.cli.spellings import EQUIVALENTS, OPTION_HINTS, Line, hint_for, respelled
from zkv.cli.terminal import escaping_output
from zkv.cli.value_help import explain_values
from zkv.cli.version import print_version
from zkv.exit_codes import Exit

EXIT_CODES: dict[type[errors.ZkvError], int] = {
    errors.AccessDeniedError: FAILED,
    errors.ClusterReplaced: FAILED,
    errors.CodecError: FAILED,
    errors.ConditionFailed: FAILED,
    errors.Conflict: FAILED,
    errors.Forked: FAILED,
    errors.HistoryGone: FAILED,
    errors.InvalidRequest: USAGE,
    errors.JobFailed: FAILED,
    errors.LeaseLost: FAILED,
    errors.NoSuchTable: FAILED,
    errors.NoSuchTenant: FAILED,
    errors.NotPossible: FAILED,
    errors.NotServing: FAILED,
    errors.OutOfDiskSpace: FAILED,
    errors.Overloaded: FAILED,
    errors.ProtocolError: FAILED,
    errors.QuotaExceeded: FAILED,
    errors.ResultGone: FAILED,
    errors.SnapshotGone: FAILED,
    errors.ValueReplaced: FAILED,
    errors.StartError: FAILED,
    errors.StorageError: Exit.STORAGE,
    errors.TableExists: FAILED,
    errors.Timeout: UNAVAILABLE,
    errors.TooLarge: FAILED,
    errors.Unavailable: UNAVAILABLE,
    errors.ZkvError: FAILED,
}


class _Command(NamedTuple):
    """Where to import a command or a group of commands from, and how `zkv --help` lists it.

    `summary` repeats the first paragraph of the command's help, so that `zkv --help` need not import the command.
    `panel` is the heading under which it is listed, and `epilog` is printed below its own help.
    """

    module: str
    attribute: str
    panel: str
    summary: str
    epilog: str | None = None


_KEYS, _CLUSTER, _PROCESSES, _TOOLS = "Keys and rows", "Cluster", "Processes", "Tests and benchmarks"
COMMANDS: Final = {
    "put": _Command("data.rows", "put", _KEYS, "Set KEY to VALUE and print the new version."),
    "append": _Command("data.rows", "append", _KEYS, "Store VALUE under a new key below PREFIX and print its version."),
    "get": _Command("data.rows", "get", _KEYS, "Print the value of KEY."),
    "delete": _Command("data.rows", "delete", _KEYS, "Delete one or more keys."),
    "incr": _Command("data.rows", "incr", _KEYS, "Increment the integer at KEY and print the new value."),
    "mput": _Command("data.rows", "mput", _KEYS, "Set several keys and print their number."),
    "mget": _Command("data.rows", "mget", _KEYS, "Print the rows of several keys.", ROWS_HELP),
    "scan": _Command("data.scan", "scan", _KEYS, "Print the rows of a table.", ROWS_HELP),
    "watch": _Command("data.watch", "watch", _KEYS, "Print each change of the keys with PREFIX until Ctrl-C."),
    "lock": _Command(
        "data.lock", "lock", _KEYS, "Run COMMAND while holding the lock NAME, and exit with its exit code."
    ),
    "transact": _Command(
        "data.transact", "transact", _KEYS, "Execute all operations of a file together, or none of them."
    ),
    "import": _Command(
        "files.import_rows",
        "import_rows",
        _KEYS,
        "Write the rows of a file to a table or a collection, or copy the data of another database.",
        FORMATS_HELP,
    ),
    "export": _Command(
        "files.export",
        "export_rows",
        _KEYS,
        "Write the rows of a table, or the documents of a collection, to a file or stdout.",
        FORMATS_HELP,
    ),
    "backup": _Command(
        "backups.backup",
        "backup",
        _KEYS,
        "Save all tables as of one moment, and the users and roles, while the cluster serves.",
    ),
    "restore": _Command(
        "backups.restore", "restore", _KEYS, "Create the users, roles and tables of a backup, with all rows."
    ),
    "backups": _Command("backups.backups", "app", _KEYS, "Back up continuously; list, verify and delete backups."),
    "standby": _Command("backups.standby", "app", _KEYS, "Keep a cluster at another site ready, and let it take over."),
    "queues": _Command("data.queues", "app", _KEYS, "List queues, workers and schedules, and manage jobs."),
    "tenants": _Command("data.tenants", "app", _KEYS, "Manage the tenants of an app."),
    "shell": _Command("shell.shell", "shell", _KEYS, "Run commands on one connection, with history and completion."),
    "status": _Command("cluster.status", "status", _CLUSTER, "Show the problems and a summary of the cluster."),
    "health": _Command(
        "cluster.health",
        "health",
        _CLUSTER,
        "Check that any one node may stop now.",
    ),
    "diagnose": _Command(
        "cluster.diagnose", "diagnose", _CLUSTER, "Write an archive for a bug report, without data or secrets."
    ),
    "alerts": _Command("cluster.alerts", "alerts", _CLUSTER, "Print the alert rules for Prometheus."),
    "shards": _Command("cluster.status", "shards", _CLUSTER, "List the shards with range, leader and replicas."),
    "locate": _Command("cluster.locate", "locate", _CLUSTER, "Show the shard, the replicas and the leader of KEY."),
    "ring": _Command("cluster.ring", "ring", _CLUSTER, "Show the share of each node on the hash ring."),
    "tables": _Command("cluster.tables", "tables", _CLUSTER, "List the tables with replicas, shards and keys."),
    "apply": _Command("cluster.plan", "apply", _CLUSTER, "Apply a plan from `zkv plan ... --json`."),
    "verify": _Command(
        "cluster.verify",
        "verify",
        _CLUSTER,
        "Compare the replicas of each shard while the cluster serves, and name those that differ.",
    ),
    "tune": _Command(
        "cluster.tune", "tune", _CLUSTER, "Show or change the settings of the balancer, the scrub and elections."
    ),
    "upgrade": _Command("cluster.upgrade_command", "app", _CLUSTER, "Finish an upgrade of the cluster."),
    "nodes": _Command("cluster.nodes", "app", _CLUSTER, "List the nodes, or change one with a subcommand."),
    "coordinators": _Command("cluster.coordinators", "app", _CLUSTER, "List the coordinators, or add and remove one."),
    "top": _Command("cluster.top", "top", _CLUSTER, "Show which users, hosts and programs cause the load."),
    "gateways": _Command("cluster.gateways", "app", _CLUSTER, "List the gateways, or forget one."),
    "recover": _Command("cluster.recover", "app", _CLUSTER, "Recover data after the loss of a majority of disks."),
    "operators": _Command(
        "cluster.operators",
        "app",
        _CLUSTER,
        "List the running operators, such as replica moves, or start one with a subcommand.",
    ),
    "plan": _Command("cluster.plan", "app", _CLUSTER, "Preview the replica moves of a change."),
    "explain": _Command("cluster.explain", "app", _CLUSTER, "Explain the location of a shard, node or key."),
    "table": _Command("cluster.tables", "app", _CLUSTER, "Create, limit, drop, split, merge and show tables."),
    "map": _Command("cluster.map", "app", _CLUSTER, "Watch the shard map."),
    "user": _Command("cluster.users", "user_app", _CLUSTER, "Manage the users of a cluster with keys."),
    "role": _Command("cluster.users", "role_app", _CLUSTER, "Manage what the users with a role may do."),
    "coordinator": _Command(
        "processes.coordinator", "coordinator", _PROCESSES, "Run a coordinator until SIGTERM or Ctrl-C."
    ),
    "node": _Command("processes.node", "node", _PROCESSES, "Run a node until SIGTERM or Ctrl-C."),
    "up": _Command("processes.up", "up", _PROCESSES, "Run a coordinator and three nodes on this machine until Ctrl-C."),
    "keys": _Command("processes.keys", "app", _PROCESSES, "List, make and replace the keys of a secured cluster."),
    "init": _Command(
        "processes.deploy",
        "init",
        _PROCESSES,
        "Write a bundle for each host of a secured cluster, and one for its clients.",
    ),
    "install": _Command(
        "processes.deploy", "install", _PROCESSES, "Set this host up under systemd from its bundle, and start it."
    ),
    "gateway": _Command(
        "processes.gateway", "gateway", _PROCESSES, "Serve HTTP, Redis and MongoDB clients until SIGTERM or Ctrl-C."
    ),
    "worker": _Command(
        "processes.worker", "worker", _PROCESSES, "Run the tasks of an app, or a function for each job of a queue."
    ),
    "migrate": _Command(
        "data.migrate",
        "migrate",
        _PROCESSES,
        "Make the documents and indexes of an app match its code, while the app runs.",
    ),
    "sql": _Command(
        "data.sql", "sql", _PROCESSES, "Run a report in SQL on the collections of an app, and print it or write a file."
    ),
    "sim": _Command("lab.sim", "sim", _TOOLS, "Simulate clusters with faults and delays from a seed."),
    "sim-placement": _Command(
        "lab.sim_placement",
        "sim_placement",
        _TOOLS,
        "Simulate the coordinator in a large cluster, and hours of balancing.",
    ),
    "chaos": _Command("lab.chaos", "chaos", _TOOLS, "Inject faults into a cluster and check its guarantees."),
    "tour": _Command("lab.tour", "tour", _TOOLS, "Demonstrate a cluster of real processes under load."),
    "course": _Command("lab.course", "app", _TOOLS, "Experiments on partitioning, for docs/start/course.md."),
    "bench": _Command("lab.bench", "app", _TOOLS, "Measure throughput and latency of a cluster."),
}


SHELL_COMMANDS: Final = tuple(
    name for name, one in COMMANDS.items() if one.panel in (_KEYS, _CLUSTER) and name != "shell"
)
# `zkv --help` begins with these, and does not repeat them under their own headings.
_FIRST_STEPS: Final = ("up", "put", "get", "delete", "scan", "status", "nodes", "tables", "table", "shell", "chaos")
# These commands write no data, so their errors do not state the effect of a write.
_READING: Final = (
    *("up", "get", "mget", "scan", "watch", "sql"),
    *("status", "health", "shards", "locate", "ring", "tables", "explain"),
)
# These only print, so they have succeeded if their reader wants no more. Others have a verdict or work left to do.
_PRINTING: Final = ("get", "scan", "watch", "sql", "shards")
_BROKEN_PIPE: Final = 141  # 128 + SIGPIPE, as in shells


def app_for(command_name: str) -> typer.Typer:
    """Import the given command, and return an app that has only it. For an unknown name, the app has all commands."""
    app = _empty_app()
    for name in [command_name] if command_name in COMMANDS else COMMANDS:
        command = COMMANDS[name]
        target = getattr(import_module(f"zkv.cli.{command.module}"), command.attribute)
        if isinstance(target, typer.Typer):
            app.add_typer(target, name=name, rich_help_panel=command.panel)
        else:
            app.command(name, rich_help_panel=command.panel, epilog=command.epilog)(target)
    return app


class _Entry(TyperCommand):
    """The name and summary of a command that is not imported."""


class _Root(TyperGroup):
    """`zkv` itself. It imports a command only when a line or a Tab names it."""

    def list_all(self) -> None:
        """Add an entry for each command, without importing it."""
        for name in dict.fromkeys([*_FIRST_STEPS, *COMMANDS]):
            panel = "First steps" if name in _FIRST_STEPS else COMMANDS[name].panel
            self.commands[name] = _Entry(name, help=COMMANDS[name].summary, rich_help_panel=panel)

    def load(self, name: str) -> None:
        """Replace the entry of this name, if there is one, by its command."""
        if isinstance(self.commands.get(name), _Entry):
            command = self.commands[name] = get_group(app_for(name)).commands[name]
            pass_plain_values(command)
            add_keys_option(command)
            explain_values(command)
            _escape_output(command)

    def usual_words(self, line: Line, tell: Callable[[str], None]) -> list[str]:
        """Load the command of the line, and return the words that typer parses. `tell` gets each note on an option."""
        self.load(line.name)
        return checked_arguments(self, line.words, tell, line.leading)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # the words of a Tab have not passed `run`
            args = self.usual_words(respelled(args), lambda _: None)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        self.load(args[0])
        if args[0] not in COMMANDS and not args[0].startswith("-") and not ctx.resilient_parsing:
            hint = hint_for(args[0], [*COMMANDS], "zkv ")
            ctx.fail(f"No such command {args[0]!r}{f'; {hint}' if hint else '.'}")
        return super().resolve_command(ctx, args)

    def invoke(self, ctx: Any) -> Any:
        try:
            status = super().invoke(ctx)
            if sys.stdout is not None:
                sys.stdout.flush()
        except BrokenPipeError:
            discard(sys.stdout)
            return 0 if ctx.invoked_subcommand in _PRINTING else _BROKEN_PIPE
        return status


def _root() -> _Root:
    root = get_command(_empty_app(_Root))
    assert isinstance(root, _Root)
    pass_plain_values(root)
    explain_values(root)
    root.list_all()
    return root


def _empty_app(kind: type[TyperGroup] = TyperGroup) -> typer.Typer:
    app = typer.Typer(
        cls=kind,
        help="""\
    zkv is a sharded, replicated key-value store over ZeroMQ, with documents, tasks and a cache for Python applications.

    Exit codes: 0 success, 1 rejected or failed, 2 wrong usage, 3 no such key, 4 unavailable or timed out.
    Example: zkv put greeting hello && zkv get greeting""",
    )
    app.callback()(_global_options)  # without a callback, typer drops the name of a single command
    return app


def _show_version(context: typer.Context, is_set: bool) -> None:
    if is_set and not context.resilient_parsing:
        print_version()
        raise typer.Exit


def _global_options(
    version: Annotated[
        bool, typer.Option("--version", callback=_show_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    """Options before the name of the command."""


def run(arguments: list[str]) -> int:
    """Run one command line and return the exit code. An error is one line on stderr."""
    meant = respelled(arguments)
    if os.environ.get("_ZKV_COMPLETE") == "complete_bash":
        os.environ.update(rejoined(os.environ["COMP_WORDS"], int(os.environ["COMP_CWORD"])))
    try:
        root = _root()
        words = root.usual_words(meant, note)
        status = root.main(args=words or ["--help"], prog_name="zkv", standalone_mode=False)
    except errors.ZkvError as error:
        line = f"{error.what}; {error.advice}" if meant.name in _READING else str(error)
        if meant.name == "gateway" and isinstance(error, errors.StartError) and not error.is_temporary:
            return _fail(line, Exit.START, arguments)  # so that its supervisor does not restart it
        return _fail(line, next(EXIT_CODES[kind] for kind in type(error).__mro__ if kind in EXIT_CODES), arguments)
    except typer.TyperException as error:
        context = getattr(error, "ctx", None)  # of the subcommand whose arguments are wrong
        help_command = f"{context.command_path if context is not None else 'zkv'} --help"
        return _fail(f"{_usage_error(error, meant.name)} (see `{help_command}`)", error.exit_code, arguments)
    except typer.Abort:
        return _fail("cancelled", FAILED, arguments)
    except UnicodeEncodeError as error:  # in an argument or in the output
        return _fail(
            f"{error.object[error.start : error.end]!r} cannot be encoded as {error.encoding}", USAGE, arguments
        )
    except OSError as error:
        return _fail(
            f"{error.filename}: {error.strerror}" if error.filename else error.strerror or str(error), FAILED, arguments
        )
    return status if isinstance(status, int) else 0


def _escape_output(command: Any) -> None:
    """Make each command escape control characters on a terminal. Help is printed earlier, and keeps its colours."""
    if command.callback is not None:
        command.callback = escaping_output()(command.callback)
    for inner in getattr(command, "commands", {}).values():
        _escape_output(inner)


def _usage_error(error: typer.TyperException, name: str) -> str:
    what = error.format_message() or "missing command"  # a group without a command has printed its help
    option = getattr(error, "option_name", None) if what.startswith("No such option") else None
    if name in EQUIVALENTS and name in COMMANDS and what.startswith("No such command"):
        return f"{what} For the {name.upper()} of Redis, use `zkv {EQUIVALENTS[name]}`"
    if option == "--spread" and name == "tune":
        return "No such option: --spread; leave it out, because it is always on"
    if option in OPTION_HINTS:
        what = f"No such option: {option}; {OPTION_HINTS[option]}"
    if option and name in COMMANDS and COMMANDS[name].panel == _KEYS:
        what += "; put `--` before a key or value that begins with -"
    return what


def _fail(line: str, code: int, arguments: list[str]) -> int:
    """Print an error as one line and return the exit code.

    Passwords are removed, since the line can quote arguments.
    """
    from zkv.core.protocol.connection_string import without_passwords  # not for the help or a Tab

    line = without_passwords(
        line, [*arguments, *(text for name, text in os.environ.items() if name.startswith("ZKV_"))]
    )
    if sys.stdout is not None:
        sys.stdout.flush()
    note(f"zkv: {' '.join(line.split())}")
    return code
