"""A site on FastAPI. Each answer has the names of the tenants whose documents its code has read."""

from collections.abc import AsyncIterator, Iterator
from contextlib import nullcontext

from fastapi import BackgroundTasks, Depends, FastAPI, Request, WebSocket
from fastapi.requests import HTTPConnection
from fastapi.responses import PlainTextResponse, StreamingResponse

import zkv

app = zkv.App("billing", timeout_s=30)
names, async_names = app.collection("names", per_tenant=True), app.aio.collection("names", per_tenant=True)
notes = app.collection("notes", per_tenant=True)
site = FastAPI(default_response_class=PlainTextResponse)


def block(name):
    return app.tenant(name) if name else nullcontext()


@app.memoize(ttl_s=600, per_tenant=True)
def cached() -> str:
    return seen()


def seen() -> str:
    return names.find_one({"_id": 1})["name"]


async def seen_async() -> str:
    return (await async_names.find_one({"_id": 1}))["name"]


@site.middleware("http")
async def by_function(request: Request, call_next):
    with block(request.headers.get("by-function")):
        return await call_next(request)


async def by_dependency(request: HTTPConnection) -> AsyncIterator[None]:
    with block(request.headers.get("by-dependency")):
        yield


def by_thread(name: str) -> Iterator[None]:
    with app.tenant(name):
        yield


site.add_middleware(zkv.ASGITenants, of=app, find=lambda scope: HTTPConnection(scope).headers.get("by-class"))
site.router.dependencies.append(Depends(by_dependency))
site.add_exception_handler(zkv.InvalidRequest, lambda _, error: PlainTextResponse(str(error), 400))


@site.post("/plain")
def plain() -> str:
    return seen() + cached()


@site.post("/async")
async def awaited(request: Request) -> str:
    await request.body()
    return await seen_async() + await seen_async()


@site.post("/stream")
def stream():
    return StreamingResponse(seen() for _ in range(2))


@site.post("/async-stream")
async def async_stream():
    return StreamingResponse(await seen_async() for _ in range(2))


@site.post("/later")
def later(tasks: BackgroundTasks, request: Request) -> str:
    tasks.add_task(notes.insert_one, {"for": request.query_params["name"]})
    return seen() * 2


@site.post("/own-stream")
def own_stream(name: str):
    def rows():
        with app.tenant(name):
            yield seen()
            yield seen()

    return StreamingResponse(rows())


@site.post("/own-async-stream")
async def own_async_stream(name: str):
    async def rows():
        with app.tenant(name):
            yield await seen_async()
            yield await seen_async()

    return StreamingResponse(rows())


@site.websocket("/socket")
async def echo(socket: WebSocket) -> None:
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(text + await seen_async())


@site.post("/thread", dependencies=[Depends(by_thread)])
def after_thread() -> str:
    return seen()


bare = FastAPI(default_response_class=PlainTextResponse, exception_handlers=site.exception_handlers)
bare.post("/async")(awaited)


async def only_if_named(scope, receive, send):
    with block(HTTPConnection(scope).headers.get("by-class")):
        await bare(scope, receive, send)
