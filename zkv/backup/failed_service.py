"""Tells the cluster that its backup service has failed: `python -m zkv.backup.failed_service ADDRESS KEYS`.

systemd runs this after the service has ended with an error. It uses none of the service's settings, which may be wrong.
"""

import sys
import time
from typing import Final

import zkv
from zkv.backup.last_success import record_failure
from zkv.errors import ZkvError

_TIMEOUT_S: Final = 5.0


def main(address: str, keys: str) -> None:
    """Report the failure, or print why that is impossible."""
    try:
        with zkv.connect(address, keys=keys, timeout_s=_TIMEOUT_S) as client:
            why = record_failure(client, time.time())
    except ZkvError as error:
        why = error.what
    if why:
        sys.exit(f"zkv: the failure is not reported to the cluster: {why}")


if __name__ == "__main__":
    main(*sys.argv[1:])
