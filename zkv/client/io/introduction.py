"""What the clients of this process tell the nodes about themselves, for `zkv top` and the log of slow requests."""

import os
import sys
from pathlib import PurePath
from typing import Final

from zkv.core.load.owner import printable
from zkv.core.protocol.load import Introduction


class Program:
    """This process. A gateway sets `is_gateway`, because it reports the load of its clients itself."""

    def __init__(self) -> None:
        self.is_gateway = False

    def introduction(self) -> Introduction:
        """Return the introduction of a new client. It names ZKV_PROGRAM, or else the script or package that runs."""
        script = PurePath(sys.argv[0] if sys.argv else "")
        name = script.parent.name if script.name == "__main__.py" else script.name
        if self.is_gateway:
            name = "zkv gateway"
        elif name == "zkv" and len(sys.argv) > 1 and sys.argv[1].isalpha():
            name = f"zkv {sys.argv[1]}"
        elif name in ("", "-", "-c", "-m"):
            name = "python"
        return Introduction(os.urandom(16), printable(os.environ.get("ZKV_PROGRAM") or name), self.is_gateway)


PROGRAM: Final = Program()
