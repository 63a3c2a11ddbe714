"""Runs all cases with the zkv that Python finds: `python -m tests.released.usage.table write read`.

The arguments are the steps to run. The working directory gets the cluster's data, and the outcomes in `report.json`.
"""

import json
import os
import re
import sys
import traceback
from pathlib import Path

import zkv
from tests.released.usage import programs, values
from tests.released.usage.case import Case, Site
from zkv.testing import Cluster

CASES = values.CASES | programs.CASES


def failure(case: Case, site: Site, steps: list[str]) -> str:
    """Return the traceback of the first step that fails, or an empty text."""
    try:
        for step in steps:
            getattr(case, step)(site)
    except Exception:
        return traceback.format_exc()
    return ""


def main(steps: list[str]) -> None:
    failures = {}
    with Cluster(nodes=1, data=Path.cwd() / "data") as cluster, cluster.client(timeout_s=60) as client:
        os.environ["ZKV_ADDRESS"] = cluster.address
        for name, case in CASES.items():
            failures[name] = failure(case, Site(cluster, client, re.sub(r"\W+", "_", name.lower())), steps)
    Path("report.json").write_text(json.dumps({"package": zkv.__file__, "failures": failures}))


if __name__ == "__main__":
    main(sys.argv[1:])
