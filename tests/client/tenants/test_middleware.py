"""When the block of a request begins and ends. `test_web_servers` has the frameworks."""

import asyncio
import subprocess
import sys
from contextvars import copy_context

import pytest

import zkv

app = zkv.App("billing")


def test_wsgi_covers_each_step_of_a_body_and_its_close():
    seen = []

    def site(environ, start_response):
        seen.append(copy_context())
        try:
            yield app.current_tenant()
        finally:
            seen.append(app.current_tenant())

    body = zkv.WSGITenants(site, of=app, find=lambda environ: environ["name"])({"name": 7}, None)
    assert (next(iter(body)), app.current_tenant(), seen[0].run(app.current_tenant)) == ("7", None, "7")
    body.close()
    assert (seen[1], app.current_tenant(), seen[0].run(app.current_tenant)) == ("7", None, None)


def test_wsgi_body_has_a_length_only_if_that_of_the_application_has():
    def serve(items):
        return zkv.WSGITenants(lambda *_: items, of=app, find=lambda _: "a")({}, None)

    assert (len(serve([b"page"])), hasattr(serve(iter([b"page"])), "__len__")) == (1, False)


def test_a_failed_wsgi_request_leaves_no_block_on_its_thread():
    tasks = []

    def site(environ, start_response):
        tasks.append(copy_context())
        app.tenant("forgotten").__enter__()
        raise KeyError

    with pytest.raises(KeyError):
        zkv.WSGITenants(site, of=app, find=lambda _: "a")({}, None)
    assert (app.current_tenant(), tasks[0].run(app.current_tenant)) == (None, None)


def test_asgi_hides_an_inherited_block_and_passes_lifespan_on():
    seen = []

    async def site(scope, receive, send):
        seen.append((scope["type"], app.current_tenant()))

    async def find(scope):
        seen.append(("find", app.current_tenant()))

    with app.tenant("earlier"):
        for kind in "http", "lifespan":
            asyncio.run(zkv.ASGITenants(site, of=app, find=find)({"type": kind}, None, None))
    assert seen == [("find", None), ("http", None), ("lifespan", "earlier")]


@pytest.mark.parametrize("name", ["", "x" * 256, "\udcff", b"a", ["a"]])
def test_an_impossible_name_is_a_bad_request(name):
    answers = []

    async def send(message):
        answers.append(message.get("status"))

    asyncio.run(zkv.ASGITenants(None, of=app, find=lambda _: name)({"type": "http"}, None, send))
    [body] = zkv.WSGITenants(None, of=app, find=lambda _: name)({}, lambda status, _: answers.append(status))
    assert answers == [400, None, "400 Bad Request"]
    assert body.startswith(b"the name of a tenant")


DJANGO = """
import asyncio, contextvars, gc, zkv, zkv.django
from django.conf import settings
from django.http import HttpResponse, StreamingHttpResponse

settings.configure()
app, tasks, closed = zkv.App("billing"), [], []

async def find(request):
    return "a"

def rows():
    try:
        yield app.current_tenant()
    finally:
        closed.append(app.current_tenant())

def view(response):
    tasks.append(contextvars.copy_context())
    return response

async def async_view(response):
    return view(response)

middleware = zkv.django.tenant_middleware(of=app, find=find)
for respond in middleware(view), lambda response: asyncio.run(middleware(async_view)(response)):
    respond(HttpResponse())
    stream = respond(StreamingHttpResponse(rows()))
    assert (next(iter(stream)), app.current_tenant(), tasks[-1].run(app.current_tenant)) == (b"a", None, "a")
    stream.close()
    assert (closed.pop(), tasks[-1].run(app.current_tenant)) == ("a", None)
middleware(view)(StreamingHttpResponse([]))
gc.collect()
assert [task.run(app.current_tenant) for task in tasks] == [None] * 5
"""


LEFT_STREAM = """
import asyncio, contextvars, gc, zkv, zkv.django
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import StreamingHttpResponse
from django.urls import path

settings.configure(ROOT_URLCONF="__main__", MIDDLEWARE=["__main__.middleware"])
app, closed = zkv.App("billing"), asyncio.Queue()
middleware = zkv.django.tenant_middleware(of=app, find=lambda request: "a")

async def rows():
    try:
        while True:
            yield "row"
    finally:
        await asyncio.sleep(0)
        closed.put_nowait((app.current_tenant(), contextvars.copy_context()))

async def view(request):
    return StreamingHttpResponse(rows())

urlpatterns = [path("", view)]

async def main():
    messages = asyncio.Queue()
    messages.put_nowait({"type": "http.request"})

    async def send(message):
        if message.get("body"):
            messages.put_nowait({"type": "http.disconnect"})
            await asyncio.Event().wait()

    await get_asgi_application()({"type": "http", "method": "GET", "path": "/", "headers": []}, messages.get, send)
    stream = await middleware(view)(None)  # Django does not close this one
    await anext(aiter(stream))
    del stream
    for _ in range(2):
        while closed.empty():
            gc.collect()
            await asyncio.sleep(0)
        tenant, variables = closed.get_nowait()
        assert (tenant, variables.run(app.current_tenant)) == ("a", None)

asyncio.run(asyncio.wait_for(main(), 60))
"""


@pytest.mark.slow
@pytest.mark.parametrize("program", [DJANGO, LEFT_STREAM], ids=["closed", "left"])
def test_django_ends_the_block_with_the_response(program):
    pytest.importorskip("django")
    subprocess.run([sys.executable, "-c", program], check=True)
