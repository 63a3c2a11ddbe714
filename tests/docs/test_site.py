"""The manual as a site."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.docs.pages import ALL_PAGES, ROOT, name_of


def test_site_has_each_page() -> None:
    listed = re.findall(r" ([\w/.-]+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
    assert {"README.md", *(f"docs/{name}" for name in listed)} == set(map(name_of, ALL_PAGES))


@pytest.mark.release
def test_site_builds_with_search_and_needs_no_network(tmp_path: Path) -> None:
    subprocess.run([ROOT / "bin/docs", "build", "--strict", "--site-dir", tmp_path], check=True)
    index = json.loads((tmp_path / "search/search_index.json").read_text())
    assert "reference/python.html#clientput" in {entry["location"] for entry in index["docs"]}
    assert re.findall(r'<(?:script|link|img)[^>]*"(?:https?:)?//[^>]*', (tmp_path / "index.html").read_text()) == []
    assert '<pre class="mermaid">' in (tmp_path / "internals/architecture.html").read_text()
    assert (tmp_path / "assets/mermaid.min.js").exists() or shutil.which("npm") is None
