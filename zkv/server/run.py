"""Runs a process from its settings to its exit status. Only here does an error end a process.

An error ends the process with `os._exit`. A normal exit would destroy the state engine, and RocksDB would then flush
its unflushed rows, perhaps only a part of a write batch. After `os._exit`, as after `kill -9`, the log restores them.
"""

import logging
import os
from collections.abc import Callable
from functools import partial

from zkv.core.shard.block_puts import DamagedBlock
from zkv.errors import StartError, StorageError, ZkvError
from zkv.exit_codes import Exit
from zkv.net.clock import now_ms
from zkv.net.dns import RESOLVER
from zkv.server.coordinator import CoordinatorProcess
from zkv.server.damage_restart import STABLE_MS, restart
from zkv.server.key_file import use_keys
from zkv.server.logs import end_logging
from zkv.server.metrics_endpoint import metrics_endpoint, process_metrics
from zkv.server.node import NodeProcess
from zkv.server.probes import Probes
from zkv.server.process_group import NOT_NEEDED
from zkv.server.process_tuning import SERVER_MMAP_THRESHOLD_BYTES, raise_open_files_limit, tune_malloc
from zkv.server.settings import CoordinatorSettings, NodeSettings
from zkv.server.watchdog import start_watchdog
from zkv.storage.data_dir import further_directories
from zkv.storage.errors import REJOIN_ADVICE, CorruptionError, DamagedRows, DiskFull, RecordedDamage
from zkv.storage.salvage import record_finding

log = logging.getLogger("zkv")


def run_node(settings: NodeSettings) -> int:
    """Run a node until SIGTERM or SIGINT, and return 0, or NOT_NEEDED after its removal from the cluster.

    An error is logged and ends the process.
    """
    is_removed = False

    def serve() -> None:
        nonlocal is_removed
        log.debug("%s", settings)
        use_keys(settings.keys)
        probes = Probes()
        start_watchdog(settings.watchdog_s, probes.ask)
        with metrics_endpoint(settings.metrics, partial(process_metrics, settings.id, settings.listen), probes.ask):
            try:
                is_removed = _run_and_repair(settings, probes)
            except StorageError as error:
                if further_directories(settings.data):
                    error.advice += f"; keep the directories {settings.data}/+*, which have the data of other nodes"
                raise

    status = run_to_end(serve)
    return NOT_NEEDED if is_removed else status


def run_coordinator(settings: CoordinatorSettings) -> int:
    """Run a coordinator until SIGTERM or SIGINT, and return 0. An error is logged and ends the process."""

    def serve() -> None:
        log.debug("%s", settings)
        use_keys(settings.keys)
        probes = Probes()
        start_watchdog(settings.watchdog_s, probes.ask)
        with metrics_endpoint(settings.metrics, partial(process_metrics, settings.id, settings.listen), probes.ask):
            _run(CoordinatorProcess(settings), probes)

    return run_to_end(serve)


def _run_and_repair(settings: NodeSettings, probes: Probes) -> bool:
    """Run a node, and return whether it was removed.

    If it finds damaged rows, record that and start it again, unless it is being stopped.
    """
    process, stable_at_ms = None, 0
    try:
        process = NodeProcess(settings)
        stable_at_ms = now_ms() + STABLE_MS
        _run(process, probes)
        return process.is_removed
    except DamagedBlock as error:
        advice = f"check the memory and the network, and restart; if the error returns, then {REJOIN_ADVICE}"
        raise CorruptionError(error.what, advice=advice) from error
    except DamagedRows as error:
        if not isinstance(error, RecordedDamage):
            record_finding(settings.data, error.what)
        if process is None:
            restart(error, was_of_use=False)
        process.scrubber.close()
        if process.is_stopping:
            raise DamagedRows(error.what, advice="the next start repairs the rows") from error
        restart(error, was_of_use=process.node.repairs.repaired > 0 or now_ms() >= stable_at_ms)


def _run(process: NodeProcess | CoordinatorProcess, probes: Probes) -> None:
    try:
        with RESOLVER.without_waiting():
            process.run(probes)
    except Exception:
        process.close_audit()
        process.store.data_dir.check_present()  # if it is lost, that is the cause of whatever has failed first
        raise


def exit_status(error: Exception) -> Exit:
    """Return the exit status for an error: STORAGE or START if an operator must act, and otherwise FAILED.

    A full disk and a temporary StartError give FAILED, because a restart can succeed.
    """
    match error:
        case DiskFull():  # temporary
            return Exit.FAILED
        case StorageError():
            return Exit.STORAGE
        case StartError():
            return Exit.FAILED if error.is_temporary else Exit.START
        case _:
            return Exit.FAILED


def run_to_end(serve: Callable[[], None]) -> int:
    """Tune the process, call `serve`, and return 0 after a clean stop.

    If `serve` raises, log the error and end the process at once with its `exit_status`.
    """
    tune_malloc(SERVER_MMAP_THRESHOLD_BYTES)
    raise_open_files_limit()
    try:
        serve()
    except Exception as error:
        if isinstance(error, ZkvError):
            log.error("%s; %s", error.what, error.advice)
        else:
            log.critical("internal error", exc_info=error)
        end_logging()
        os._exit(exit_status(error))
    return Exit.OK
