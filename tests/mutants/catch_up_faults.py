"""Faults in the kept log, and in the queue of bulk writes."""

from tests.mutants.mutant import Edit, Mutant

_CATCH_UP = "tests/core/node/test_catch_up.py"

FAULTS = (
    Mutant(
        "kept log takes uncommitted entries",
        "5",
        "a lagging replica applies an entry that a later leader has replaced",
        (Edit("zkv/core/multiraft/kept_log.py", "[: log.applied - after]", ""),),
        seeds=0,
        tests=(_CATCH_UP,),
        why="the replica must lose such an entry and lead again, all while a third one is absent",
    ),
    Mutant(
        "kept log is read without its checksum",
        "5",
        "a lagging replica gets damaged rows",
        (Edit("zkv/storage/kept_files.py", " if crc32(body) == crc else ()", ""),),
        seeds=0,
        tests=(_CATCH_UP,),
        why="the simulator flips bits only in the segments of the log",
    ),
    Mutant(
        "lost append from the kept log is not repeated",
        "5",
        "a lagging replica never catches up",
        (Edit("zkv/core/node/catch_up/streams.py", "peer.missing_round > stream.restart_round", "False"),),
        seeds=0,
        tests=(_CATCH_UP,),
        why="each change of leader starts the stream again, which can hide the fault",
    ),
    Mutant(
        "small write overtakes a bulk write of its key",
        "17",
        "a client's earlier value replaces its later one",
        (Edit("zkv/core/node/catch_up/bulk_writes.py", "queue.keys.overlaps(changed_by_groups([group]))", "False"),),
        seeds=0,
        tests=("tests/core/node/test_bulk_writes.py",),
        why="both orders of concurrent writes are linearizable",
    ),
)
