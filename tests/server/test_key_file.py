"""The key file of a coordinator or node."""

from pathlib import Path

import pytest

from zkv.errors import StartError
from zkv.net.keys import ADMIN_FILE, NODE_FILE, PROCESS_KEYS, make_key_files
from zkv.server.key_file import use_keys


def test_key_file_of_a_client_is_refused(tmp_path: Path) -> None:
    make_key_files(tmp_path)
    try:
        use_keys(tmp_path / NODE_FILE)
        with pytest.raises(StartError, match="is the key file of a client"):
            use_keys(tmp_path / ADMIN_FILE)
    finally:
        PROCESS_KEYS.clear()
