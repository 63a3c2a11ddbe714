"""Options that `zkv node`, `zkv coordinator` and `zkv gateway` share."""

from pathlib import Path
from typing import Annotated, get_args

import typer

from zkv.cli.processes.config_file import file_settings, use_config_file
from zkv.cli.units import duration_option
from zkv.errors import StartError
from zkv.server.exposure import TRUST_VARIABLE
from zkv.server.logs import FORMAT_VARIABLE, LEVEL_VARIABLE, LogFormat, LogLevel, level_named
from zkv.server.settings import VARIABLES, CoordinatorSettings, EngineName, FlushPlace, NodeSettings


def _log_level(name: str) -> LogLevel:
    level = level_named(name)
    if level is None:
        raise typer.BadParameter(f"{name!r} is not one of {', '.join(get_args(LogLevel))}")
    return level


IdOption = Annotated[
    str, typer.Option("--id", envvar=VARIABLES["id"], metavar="NAME", help="Permanent name of the process.")
]
DataOption = Annotated[
    Path,
    typer.Option("--data", envvar=VARIABLES["data"], metavar="DIR", help="Data directory, used by this process only."),
]
EngineOption = Annotated[
    EngineName,
    typer.Option(
        envvar=VARIABLES["engine"],
        help="Storage engine of a new data directory; auto: RocksDB if it is installed.",
    ),
]
FlushOption = Annotated[
    FlushPlace, typer.Option(envvar=VARIABLES["flush"], help="Flush the log in a thread or in the event loop.")
]
MetricsOption = Annotated[
    str,
    typer.Option(envvar=VARIABLES["metrics"], metavar="HOST:PORT", help="Address of /metrics, /healthz and /readyz."),
]
KeysOption = Annotated[
    Path | None,
    typer.Option(
        "--keys", envvar=VARIABLES["keys"], metavar="FILE", help="Key file: accept only clients and peers with keys."
    ),
]
AuditOption = Annotated[
    Path | None,
    typer.Option(
        "--audit-log",
        envvar=VARIABLES["audit_log"],
        metavar="FILE",
        help="Append logins, refusals, administrative commands and the use of tenants to this file, as JSON.",
    ),
]
PlainOption = Annotated[
    bool,
    typer.Option(
        "--accept-plain",
        envvar=VARIABLES["accept_plain"],
        help="With --keys: also accept connections without keys, until `zkv keys enforce`.",
    ),
]
TrustedOption = Annotated[
    bool,
    typer.Option(
        "--trusted-network",
        envvar=TRUST_VARIABLE,
        help="Serve clients without keys or a login beyond loopback: each host that reaches a port has all rights.",
    ),
]
ConfigOption = Annotated[
    Path | None,
    typer.Option(
        envvar=VARIABLES["config"],
        metavar="FILE",
        is_eager=True,
        callback=use_config_file,
        help="TOML file with options. The command line and variables have precedence.",
    ),
]
LogLevelOption = Annotated[
    LogLevel, typer.Option(envvar=LEVEL_VARIABLE, parser=_log_level, help="Least level of the logged lines.")
]
LogFormatOption = Annotated[LogFormat, typer.Option(envvar=FORMAT_VARIABLE, help="Format of the log on stderr.")]
SlowOption = Annotated[
    int,
    duration_option(
        envvar="ZKV_SLOW_REQUEST_MS",
        most=3_600_000,
        unit="ms",
        step="ms",
        help="Log requests that take this long; 0: none. A plain number means milliseconds.",
    ),
]
CheckOption = Annotated[
    bool, typer.Option("--check", help="Check the settings and the files that they name, and start nothing.")
]
WatchdogOption = Annotated[
    float,
    duration_option(
        most=86_400, step="s", help="Kill the process if its event loop is stuck this long; 0: never. It needs Linux."
    ),
]
SLOW_MS = 1_000


def current_log_level(context: typer.Context, config: Path | None, at_start: LogLevel) -> LogLevel:
    """Return the log level for a reload, by reading the file of `--config` again. Raises StartError.

    A level from the command line or the environment has precedence, and stays as it was at the start.
    """
    source = context.get_parameter_source("log_level")
    if config is None or (source is not None and source.name in ("COMMANDLINE", "ENVIRONMENT")):
        return at_start
    try:
        return _log_level(str(file_settings(context, config).get("log_level", "info")))
    except typer.BadParameter as error:
        raise StartError(error.message) from None


def check_files(settings: CoordinatorSettings | NodeSettings) -> None:
    """Raise ZkvError if the process could not use its key file, its audit log or its engine. This only reads."""
    # Imported here because `zkv --help` needs neither ZeroMQ nor the storage engine.
    from zkv.server.audit import check_writable
    from zkv.server.key_file import use_keys
    from zkv.storage.open_engine import select_kind

    use_keys(settings.keys)
    check_writable(settings.audit_log)
    if settings.engine != "auto":
        select_kind(settings.data / "rows", settings.engine)


def check_settings(settings: CoordinatorSettings | NodeSettings) -> None:
    """Validate the settings, and raise BadParameter if they are invalid.

    The process then exits as for wrong usage, so that a supervisor does not restart it.
    """
    try:
        settings.validate()
    except StartError as error:
        raise typer.BadParameter(error.what) from None
