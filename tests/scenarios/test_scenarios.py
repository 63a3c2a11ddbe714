"""Scripted scenarios with their complete output: `raft/*.txt`, `shard/*.txt`, `cluster/*.txt`, `client/*.txt`.

The commands of a folder are in the module of the same name (`raft_script.py`, ...). A block is a list of commands,
`----`, and their output. Empty lines separate blocks, and `#` starts a comment. After a change of behaviour, run with
--rewrite, read the diff, and commit it only if you understand each line.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import client_script
import cluster_script
import pytest
import raft_script
import shard_script


class Interpreter(Protocol):
    """The system under test, driven by commands."""

    def run(self, command: str) -> list[str]:
        """Execute one command. Returns its effects, one on each line."""
        ...

    def close(self) -> None:
        """Restore all global state."""
        ...


INTERPRETERS: dict[str, Callable[[], Interpreter]] = {
    "raft": raft_script.Script,
    "shard": shard_script.Script,
    "cluster": cluster_script.Script,
    "client": client_script.Script,
}
SCRIPTS = sorted(path for folder in INTERPRETERS for path in (Path(__file__).parent / folder).glob("*.txt"))


def play(text: str, interpreter: Interpreter) -> str:
    """The script with its current output."""
    result = []
    for block in text.strip("\n").split("\n\n"):
        lines = block.split("----")[0].strip("\n").split("\n")
        commands = [line for line in lines if line and not line.startswith("#")]
        if not commands:
            result.append(block)
            continue
        output = [line for command in commands for line in interpreter.run(command)]
        result.append("\n".join([*lines, "----", *(output or ["ok"])]))
    return "\n\n".join(result) + "\n"


@pytest.mark.rule(1, cases=["shard/lost_disk"])
@pytest.mark.rule(2, cases=["raft/suffix_truncation"])
@pytest.mark.rule(3, cases=["shard/own_flush"])
@pytest.mark.rule(6, cases=["shard/full_disk"])
@pytest.mark.rule(7, cases=["raft/late_vote"])
@pytest.mark.rule(8, cases=["raft/check_quorum"])
@pytest.mark.rule(9, cases=["raft/votes_after_restart"])
@pytest.mark.rule(10, cases=["raft/lease_handover"])
@pytest.mark.rule(11, cases=["raft/membership"])
@pytest.mark.rule(12, cases=["shard/retries"])
@pytest.mark.promise("applied-once", cases=["shard/retries"])
@pytest.mark.rule(13, cases=["client/evicted_session", "shard/sessions_forgotten", "shard/split_and_retries"])
@pytest.mark.rule(14, cases=["shard/split_with_an_entry_behind"])
@pytest.mark.rule(15, cases=["shard/versions"])
@pytest.mark.rule(17, cases=["shard/full"])
@pytest.mark.rule(18, cases=["shard/levels"])
@pytest.mark.rule(19, cases=["shard/staleness"])
@pytest.mark.promise("staleness", cases=["shard/staleness"])
@pytest.mark.rule(20, cases=["shard/abandoned", "shard/merge", "shard/merge_and_crashes", "shard/snapshot"])
@pytest.mark.rule(21, cases=["shard/snapshot_overtaken_by_entries"])
@pytest.mark.rule(22, cases=["shard/split_late"])
@pytest.mark.rule(23, cases=["shard/merge_abandoned"])
@pytest.mark.rule(24, cases=["cluster/old_leader"])
@pytest.mark.rule(25, cases=["client/map_gap"])
@pytest.mark.rule(26, cases=["shard/abandoned"])
@pytest.mark.rule(27, 32, cases=["shard/locks_and_reads"])
@pytest.mark.rule(31, cases=["shard/late_commit"])
@pytest.mark.promise("clear-outcomes", cases=["client/effects"])
@pytest.mark.promise("durable", cases=["raft/figure_8"])
@pytest.mark.parametrize("path", SCRIPTS, ids=[f"{path.parent.name}/{path.stem}" for path in SCRIPTS])
def test_script_output_is_unchanged(path: Path, rewrite: bool) -> None:
    text = path.read_text()
    interpreter = INTERPRETERS[path.parent.name]()
    try:
        result = play(text, interpreter)
    finally:
        interpreter.close()
    if rewrite:
        path.write_text(result)
    else:
        assert result == text
