"""Runs the guide to the course in the current directory: `python -m tests.docs.course_runner PAGE...`.

The commands run as printed, on the default ports of a private network.
"""

import re
import subprocess
import sys
import time
from pathlib import Path

from tests.cluster.waits import wait_until
from tests.docs.pages import blocks_of
from tests.docs.runner import Shell
from tests.shared_data import SHARED
from zkv.lab.chaos import isolation

NO_NETWORK = 77  # the exit status if the system has no private networks
LESSON = SHARED / "seed.md"
_CLIENT = "nosql_client.py"
_TOLERANCE = 0.12  # of a number after ~
_BAR = re.compile(r" *[█▏▎▍▌▋▊▉]+")


def is_shown(printed: str, shown: str) -> bool:
    """Whether the guide shows this output: `...` is any text, and `~N` a number near N, whose bar varies with it."""
    if "~" in shown:
        printed, shown = _BAR.sub(" #", printed), _BAR.sub(" #", shown)
    parts = [re.split(r"~(\d+)", " ".join(part.split())) for part in shown.split("...")]
    pattern = ".*".join(r"(\d+)".join(map(re.escape, part[::2])) for part in parts)
    found = re.fullmatch(pattern, " ".join(printed.split()))
    wanted = [int(number) for part in parts for number in part[1::2]]
    return found is not None and all(
        abs(int(number) - near) <= near * _TOLERANCE for number, near in zip(found.groups(), wanted, strict=True)
    )


def program_of_lesson(word: str) -> str:
    """The lesson's Python program that has this word."""
    return next(code for code in re.findall(r"```python\n(.*?)```", LESSON.read_text(), re.DOTALL) if word in code)


def run_steps(steps: list[tuple[str, str]]) -> list[str]:
    """Run the commands in one shell, and log their output. Returns those with another output than shown."""
    shell, wrong = Shell(Path.cwd()), []
    if LESSON.exists():
        Path(_CLIENT).write_text(program_of_lesson("class MongoDBClient"))
    for command, shown in steps:
        if _CLIENT in command and not LESSON.exists():
            continue
        began_s, printed = time.monotonic(), shell.run(command, must_succeed=False)
        sys.stdout.write(f"$ {command}    # {time.monotonic() - began_s:.0f} s\n{printed}")
        if not is_shown(printed, shown):
            sys.stdout.write(f"--- WRONG; the guide shows\n{shown}---\n")
            wrong.append(command)
        sys.stdout.flush()
    return wrong


def main(pages: list[Path]) -> int:
    if reason := isolation.enter():
        sys.stdout.write(reason)
        return NO_NETWORK
    start, *blocks = (block for page in pages for block in blocks_of(page))
    assert {block.language for block in blocks} == {"console"}
    with Path("up.log").open("w") as log, subprocess.Popen(start.code.split(), stdout=log, stderr=log) as up:
        try:
            wait_until(lambda: "Press Ctrl-C" in Path("up.log").read_text(), "the cluster serves", within_s=120)
            wrong = run_steps([step for block in blocks for step in block.steps()])
        finally:
            up.terminate()
    return int(bool(wrong or up.returncode or "Traceback" in Path("up.log").read_text()))


if __name__ == "__main__":
    raise SystemExit(main([Path(name) for name in sys.argv[1:]]))
