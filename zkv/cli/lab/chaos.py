"""`zkv chaos`: inject faults into a cluster under load and check the history of its clients."""

import random
import signal
import tempfile
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Annotated, Literal, Self

import msgspec
import typer

from zkv.cli.options import FAILED, finite
from zkv.cli.render import cell_text, note, print_json, show_table
from zkv.cli.units import duration_option
from zkv.errors import StartError
from zkv.lab.chaos.fault_kinds import FAULTS

if TYPE_CHECKING:
    from zkv.lab.chaos.verdict import RunVerdict

_SECONDS_MAX = 7 * 24 * 3600
_Seed = Annotated[
    int | None, typer.Option(help="Seed of all random choices; default: a random seed, which is printed.")
]
_Network = Annotated[
    Literal["zones", "regions", "thin"] | None,
    typer.Option(help="Round trip and rate of all links: 2 ms at 1,000 Mbit/s, 150 ms at 100, or 30 ms at 20."),
]


def _complete_faults(incomplete: str) -> list[str]:
    """Complete the last kind of a list with commas."""
    earlier, comma, last = incomplete.rpartition(",")
    return [earlier + comma + kind for kind in FAULTS if kind.startswith(last) and kind not in earlier.split(",")]


_Faults = Annotated[
    str,
    typer.Option(
        metavar="KIND[,...]",
        help="Inject only these kinds of faults (`list` shows all).",
        autocompletion=_complete_faults,
    ),
]


def chaos(
    seconds: Annotated[float, duration_option("--for", most=_SECONDS_MAX, help="Duration of the run.")] = 60,
    seed: _Seed = None,
    nodes: Annotated[int, typer.Option(min=3, max=9, help="Number of nodes of the new cluster.")] = 3,
    coordinators: Annotated[
        int, typer.Option(min=1, max=5, help="Number of coordinators of the new cluster: 1, 3 or 5.")
    ] = 1,
    gateways: Annotated[
        int, typer.Option(min=0, max=5, help="Number of gateways, with loads of redis-py and pymongo.")
    ] = 0,
    tenants: Annotated[bool, typer.Option("--tenants", help="Add the load of an app with tenants.")] = False,
    faults: _Faults = "",
    address: Annotated[
        str,
        typer.Option(
            metavar="HOST:PORT[,...]",
            help="Test this running cluster, with the faults that need no access to its hosts.",
        ),
    ] = "",
    yes: Annotated[
        bool, typer.Option("--yes", help="Confirm load and malformed frames for the cluster at --address.")
    ] = False,
    rate: Annotated[
        float, typer.Option(metavar="N", min=1, callback=finite, help="Operations per second, over all load processes.")
    ] = 400.0,
    lone: Annotated[
        bool, typer.Option("--lone", help="Send requests one at a time, so that nodes take their shortcuts.")
    ] = False,
    network: _Network = None,
    namespaces: Annotated[bool, typer.Option(help="Use network namespaces if the system permits it.")] = True,
    keep: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Directory for the history and the logs; it must be empty.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the verdict as JSON.")] = False,
) -> None:
    """Inject faults into a cluster and check its guarantees.

    The exit code is 0 only if a fault was injected and all checks pass. Starts a new cluster, unless --address names a
    running one. That cluster gets two temporary tables.

    Example: zkv chaos --for 60s --faults kill-leader,cut-pair
    Example: zkv chaos --for 10m --gateways 2
    Example: zkv chaos --for 10m --network regions
    """
    if faults == "list":
        _list_faults()
        return
    from zkv.lab.chaos import isolation  # only for a run
    from zkv.lab.chaos.run import RunSettings, run

    if seconds == 0:
        raise typer.BadParameter("--for must be above 0")
    _check_options(coordinators, address, keep, yes=yes)
    _check_new_cluster_options(gateways, network, address, tenants=tenants)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that SIGTERM stops all child processes, too
    seed = random.SystemRandom().randrange(1 << 32) if seed is None else seed
    folder = Path(tempfile.mkdtemp(prefix=f"zkv-chaos-{seed}-")) if keep is None else keep.absolute()
    settings = RunSettings(
        seconds=seconds,
        seed=seed,
        folder=folder,
        nodes=nodes,
        coordinators=coordinators,
        gateways=gateways,
        tenants=tenants,
        kinds=tuple(kind.strip() for kind in faults.split(",") if kind.strip()),
        address=address,
        rate_per_s=rate,
        lone=lone,
        network=network or "",
        not_isolated=_isolate(isolation.enter, address, namespaces=namespaces),
    )
    note(f"chaos for {seconds:g} s with seed {seed}; history and logs: {folder}")
    with _Screen(seconds) as screen:
        verdict = run(settings, screen)
    _report(verdict, folder, as_json=as_json)
    raise typer.Exit(0 if verdict.passed else FAILED)


def _list_faults() -> None:
    show_table(
        ["kind", "effect", "requires"], [(kind, fault.about, fault.needs.value) for kind, fault in FAULTS.items()]
    )


def _report(verdict: "RunVerdict", folder: Path, *, as_json: bool) -> None:
    (folder / "verdict.json").write_bytes(msgspec.json.format(msgspec.json.encode(verdict)))
    if as_json:
        print_json(msgspec.to_builtins(verdict))
    else:
        _show(verdict)


def _check_options(coordinators: int, address: str, keep: Path | None, *, yes: bool) -> None:
    """Raise BadParameter for invalid options, so that no run fails at its end."""
    if coordinators % 2 == 0:
        raise typer.BadParameter(f"--coordinators must be 1, 3 or 5, not {coordinators}")
    if address and not yes:
        raise typer.BadParameter("--address needs --yes: the cluster gets load and malformed frames")
    if keep is not None and keep.exists() and any(keep.iterdir()):
        raise typer.BadParameter(f"--keep {keep} is not empty")


def _check_new_cluster_options(gateways: int, network: str | None, address: str, *, tenants: bool) -> None:
    if network and address:
        raise typer.BadParameter("--network needs a new cluster, not --address: its processes run behind a proxy")
    if gateways and address:
        raise typer.BadParameter("--gateways needs a new cluster, not --address: its loads flush databases")
    if tenants and address:
        raise typer.BadParameter("--tenants needs a new cluster, not --address: its load splits the table of all apps")
    if (gateways or tenants) and find_spec("redis") is None:
        raise StartError("redis-py, which these loads need, is not installed", advice="run `pip install redis`")


def _isolate(enter: Callable[[], str], address: str, *, namespaces: bool) -> str:
    """Move this process into new network and mount namespaces by calling `enter`, and return "" on success.

    Otherwise it returns the reason. It does not try if `address` names a running cluster, or without `namespaces`.
    """
    if address:
        return "the cluster at --address runs outside the test"
    return enter() if namespaces else "--no-namespaces is set"


class _Screen:
    """Prints a line on stderr for each event, and on a terminal a progress bar."""

    def __init__(self, seconds: float) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

        console = Console(stderr=True, highlight=False)
        columns = (TextColumn("{task.description}"), BarColumn(None), TimeElapsedColumn())
        self._progress = Progress(*columns, console=console, transient=True) if console.is_terminal else None
        self._seconds = seconds
        self._task = self._progress.add_task("starting", total=seconds) if self._progress is not None else None

    def line(self, seconds: float, kind: str, text: str) -> None:
        """Print one event with its time since the start, and show its kind beside the progress bar."""
        shown = f"{seconds:8.1f}  {kind:<18} {text}"
        if self._progress is None or self._task is None:
            note(shown)
            return
        self._progress.console.print(shown, markup=False)
        self._progress.update(self._task, description=kind or "quiet")

    def tick(self, seconds: float) -> None:
        """Advance the progress bar to `seconds` since the start."""
        if self._progress is not None and self._task is not None:
            self._progress.update(self._task, completed=min(seconds, self._seconds))

    def __enter__(self) -> Self:
        if self._progress is not None:
            self._progress.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._progress is not None:
            self._progress.stop()


def _show(verdict: "RunVerdict") -> None:
    outcomes = sorted({outcome for counts in verdict.operations.values() for outcome in counts})
    rows = [(verb, *(counts.get(outcome, 0) for outcome in outcomes)) for verb, counts in verdict.operations.items()]
    show_table(["operation", *outcomes], rows)
    print()
    faults: list[tuple[object, ...]] = [
        (fault.kind, fault.times, fault.longest_pause_ms, fault.whole_after_ms) for fault in verdict.faults
    ]
    faults.append(("(none)", None, verdict.quiet_pause_ms, None))
    show_table(["fault", "count", "longest write pause, ms", "recovered after, ms"], faults)
    print()
    for kind, reason in verdict.skipped.items():
        print(f"skipped: {kind}: {reason}")
    facts: dict[str, object] = {"acknowledged writes lost": verdict.lost, "writes applied twice": verdict.doubled}
    facts["reads from a cache"] = verdict.cache_hits
    facts["shortcut turns, at least"] = verdict.steady_turns
    facts |= {"linearizable": verdict.linearizable} | {
        f"checked: {name}": status for name, status in verdict.checks.items()
    }
    for name, value in facts.items():
        print(f"{name:<34}{cell_text(value)}")
    print(f"{'timeline':<34}{verdict.timeline or 'not drawn; it needs `pip install matplotlib`'}")
    for failure in verdict.failures:
        print(f"FAILED: {failure}")
    print(
        f"{'PASSED' if verdict.passed else 'FAILED'}: {verdict.seconds:g} s with seed {verdict.seed}, {verdict.folder}"
    )
