"""Runs seeds of the simulator in another process."""

import json
import os
import subprocess
import sys

from zkv.lab.sim.plan import Plan, encode_plan


def traces_in_another_process(hash_seed: str, seeds: range, plan: Plan) -> list[str]:
    command = [sys.executable, "-m", "zkv", "sim", "--json", "--keep-going", "--plan", encode_plan(plan)]
    result = subprocess.run(
        [*command, "--seed", str(seeds.start), "--runs", str(len(seeds))],
        capture_output=True,
        text=True,
        check=True,
        env=os.environ | {"PYTHONHASHSEED": hash_seed},
    )
    return [json.loads(line)["trace"] for line in result.stdout.splitlines()]
