"""Concurrent requests of several tenants to real web servers, on connections and threads that serve many."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random

import httpx
import pytest

from tests.cluster.waits import wait_until

pytestmark = pytest.mark.cluster
TENANTS = "abcd"
NO_TENANT = "no tenant is set"
FASTAPI_SITE = "tests.client.tenants.fastapi_site:site"


@pytest.fixture(autouse=True)
def _names(app):
    for name in TENANTS:
        app.tenants.create(name)
        with app.tenant(name):
            app.collection("names", per_tenant=True).insert_one({"_id": 1, "name": name})


@contextmanager
def served(folder, *arguments):
    """Run a module of Python. FD in an argument is the descriptor of its socket."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, descriptor = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        command = [sys.executable, "-m", *(one.replace("FD", str(descriptor)) for one in arguments)]
        variables = {**os.environ, "HOME": str(folder), "XDG_RUNTIME_DIR": str(folder)}
        server = subprocess.Popen(command, cwd=Path(__file__).parents[3], env=variables, pass_fds=[descriptor])
    try:
        yield url
    finally:
        server.terminate()
        server.wait(60)


def visit(url, cases):
    """Send the cases over six connections. Each is a path, a name, headers, and a text that the answer must have."""

    def send(some):
        with httpx.Client(base_url=url, timeout=60, trust_env=False) as browser:
            for path, name, headers, expected in some:
                answer = browser.post(path, params={"name": name}, headers=headers)
                texts = [expected] if isinstance(expected, str) else expected
                assert any(answer.text == one or (len(one) > 2 and one in answer.text) for one in texts), (
                    path,
                    headers,
                )

    Random(1).shuffle(cases)
    with ThreadPoolExecutor(6) as visitors:
        list(visitors.map(send, [cases[first::6] for first in range(6)]))


def test_fastapi_under_uvicorn(app, tmp_path):
    cases, ways = [], ("by-class", "by-function", "by-dependency")
    for name, other in zip(TENANTS, reversed(TENANTS), strict=True):
        for way in ways:
            paths = "/plain", "/async", "/stream", "/async-stream", "/later"
            cases += [(path, name, {way: name}, name * 2) for path in paths]
            cases += [(path, name, {way: other}, name * 2) for path in ("/own-stream", "/own-async-stream")]
            cases += [(path, name, {}, NO_TENANT) for path in ("/plain", "/async")]
            cases.append(("/thread", name, {way: other}, "`async def` dependency"))
        cases.append(("/plain", name, {"by-class": other, "by-dependency": name}, name * 2))
    with served(tmp_path, "uvicorn", "--fd=FD", "--log-level=warning", FASTAPI_SITE) as url:
        visit(url, cases)
        for name in TENANTS:
            notes = app.client.documents(f"billing:{name}").notes
            wait_until(lambda notes=notes: notes.count_documents({}) == len(ways), "the background tasks")
            assert notes.distinct("for") == [name]


def test_a_large_request_leaves_no_tenant_on_its_connection(tmp_path):
    """asyncio gives the context of a request whose reading was paused to the next one, whose block must hide it."""
    options = "--fd=FD", "--loop=asyncio", "--log-level=warning"
    with (
        served(tmp_path, "uvicorn", *options, FASTAPI_SITE) as url,
        httpx.Client(base_url=url, timeout=60, trust_env=False) as browser,
    ):
        assert browser.post("/async", headers={"by-class": "a"}, content=bytes(3_000_000)).text == "aa"
        assert NO_TENANT in browser.post("/plain").text


def test_flask_under_gunicorn(tmp_path):
    cases = []
    for name, other in zip(TENANTS * 3, reversed(TENANTS * 3), strict=True):
        cases += [(path, name, {"by-hooks": name}, name * 2) for path in ("/plain", "/cursor")]
        cases.append(("/failing", name, {"by-hooks": name}, f"failed in {name}"))
        cases.append(("/stream", name, {"by-hooks": name}, [name * 2, NO_TENANT]))  # Flask can tear down before it
        cases.append(("/own-stream", name, {"by-hooks": other}, name * 2))
        cases += [(path, name, {}, NO_TENANT) for path in ("/plain", "/stream")]
    options = "--preload", "--workers=2", "--threads=2", "--bind=fd://FD", "--log-level=warning"
    with served(tmp_path, "gunicorn", *options, "tests.client.tenants.flask_site:site") as url:
        visit(url, cases)
