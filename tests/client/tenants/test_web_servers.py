"""Concurrent requests of several tenants to real web servers, on connections and threads that serve many."""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import httpx
import pytest
import websocket

from tests.cluster.waits import wait_until

pytestmark = pytest.mark.cluster
TENANTS = "abcd"
NO_TENANT = "no tenant is set"
SITES = "tests.client.tenants"
IMPOSSIBLE = "/plain", "", {"by-class": "x" * 256}, "the name of a tenant has"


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
                assert answer.text == expected or (len(expected) > 2 and expected in answer.text), (path, headers)

    Random(1).shuffle(cases)
    with ThreadPoolExecutor(6) as visitors:
        list(visitors.map(send, [cases[first::6] for first in range(6)]))


def socket_of(url, name):
    options = {"header": {"by-class": name}, "timeout": 60, "http_no_proxy": ["*"]}
    return websocket.create_connection(f"ws{url.removeprefix('http')}/socket", **options)


def test_fastapi_under_uvicorn(app, tmp_path):
    cases, ways = [IMPOSSIBLE], ("by-class", "by-dependency")
    for name, other in zip(TENANTS, reversed(TENANTS), strict=True):
        for way in ways:
            paths = "/plain", "/async", "/stream", "/async-stream", "/later"
            cases += [(path, name, {way: name}, name * 2) for path in paths]
            cases += [(path, name, {way: other}, name * 2) for path in ("/own-stream", "/own-async-stream")]
            cases += [(path, name, {}, NO_TENANT) for path in ("/plain", "/async")]
            cases.append(("/thread", name, {way: other}, "`async def` dependency"))
        cases += [(path, name, {"by-function": name}, name * 2) for path in ("/plain", "/async")]
        cases.append(("/plain", name, {"by-class": other, "by-dependency": name}, name * 2))
    with served(tmp_path, "uvicorn", "--fd=FD", "--ws=wsproto", "--lifespan=on", f"{SITES}.fastapi_site:site") as url:
        visit(url, cases)
        with closing(socket_of(url, "a")) as first, closing(socket_of(url, "b")) as second:
            for one, expected in (first, "in a"), (second, "in b"), (first, "in a"):
                one.send("in ")
                assert one.recv() == expected
        with pytest.raises(websocket.WebSocketBadStatusException, match="403"):
            socket_of(url, "x" * 256)
        for name in TENANTS:
            notes = app.client.documents(f"billing:{name}").notes
            wait_until(lambda notes=notes: notes.count_documents({}) == len(ways), "the background tasks")
            assert notes.distinct("for") == [name]


def test_a_large_request_leaves_no_tenant_on_its_connection(tmp_path):
    """asyncio gives the context of a request whose reading was paused to the next one, which opens no block."""
    options = "--fd=FD", "--loop=asyncio", "--lifespan=off", "--log-level=warning"
    with (
        served(tmp_path, "uvicorn", *options, f"{SITES}.fastapi_site:only_if_named") as url,
        httpx.Client(base_url=url, timeout=60, trust_env=False) as browser,
    ):
        assert browser.post("/async", headers={"by-class": "a"}, content=bytes(3_000_000)).text == "aa"
        assert NO_TENANT in browser.post("/async").text


def test_flask_under_gunicorn(tmp_path):
    cases = [IMPOSSIBLE]
    for name, other in zip(TENANTS * 3, reversed(TENANTS * 3), strict=True):
        cases += [(path, name, {"by-class": name}, name * 2) for path in ("/plain", "/cursor", "/stream")]
        cases.append(("/failing", name, {"by-class": name}, f"failed in {name}"))
        cases.append(("/own-stream", name, {"by-class": other}, name * 2))
        cases += [(path, name, {}, NO_TENANT) for path in ("/plain", "/stream")]
    options = "--preload", "--workers=2", "--threads=2", "--bind=fd://FD", "--log-level=warning"
    with served(tmp_path, "gunicorn", *options, f"{SITES}.flask_site:site") as url:
        visit(url, cases)


@pytest.mark.parametrize(
    "server",
    [
        ("gunicorn", "--threads=2", "--bind=fd://FD", f"{SITES}.django_site:wsgi"),
        ("uvicorn", "--fd=FD", "--lifespan=off", f"{SITES}.django_site:asgi"),
    ],
    ids=["wsgi", "asgi"],
)
def test_django(tmp_path, server):
    cases = [IMPOSSIBLE]
    for name, other in zip(TENANTS, reversed(TENANTS), strict=True):
        paths = "/plain", "/async", "/stream", "/async-stream"
        cases += [(path, name, {"by-class": name}, name * 2) for path in paths]
        cases += [("/own-stream", name, {"by-class": other}, name * 2), ("/plain", name, {}, NO_TENANT)]
    with served(tmp_path, *server) as url:
        visit(url, cases)
