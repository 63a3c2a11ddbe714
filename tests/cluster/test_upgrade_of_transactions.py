"""Clients of this and the last release run transactions on the same documents, at each stage of an upgrade."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster import bank_client
from tests.cluster.released_cluster import LAST_RELEASE, ROOT, ReleasedCluster, extract_release
from tests.documents.store.two_moments import PAIRS, check_attempts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

STAGES = ((), ("node1",), ("node2",), ("node3", "coordinator"))


def test_each_attempt_sees_one_moment_and_no_write_is_lost(tmp_path: Path) -> None:
    with ReleasedCluster(extract_release(LAST_RELEASE, tmp_path), gateways=0) as cluster, ExitStack() as stack:
        client = stack.enter_context(cluster.client(timeout_s=60))
        bank, programs = client.documents("bank"), []
        bank.accounts.insert_many([{"_id": n, "money": bank_client.MONEY} for n in range(bank_client.ACCOUNTS)])
        bank.left.insert_one({"_id": 1, "name": "token"})
        bank.right.create_index("name")
        for number, names in enumerate(PAIRS):
            check_attempts(client.transact, bank[f"users{number}"], names)
        for seed, code in enumerate([cluster.code, ROOT] * 2):
            command = [sys.executable, "-P", bank_client.__file__, str(code), cluster.address, str(seed)]
            programs.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0))
            stack.callback(stack.enter_context(programs[-1]).kill)

        for rounds, upgraded in enumerate(STAGES, 1):
            for name in upgraded:
                cluster.upgrade(name)
            for program in programs:
                program.stdin.write(b"\n")
            assert {program.stdout.readline() for program in programs} == {b"done\n"}
            writes = sum(account["writes"] for account in bank.accounts.find())
            assert writes == 2 * bank_client.TRANSFERS * len(programs) * rounds
