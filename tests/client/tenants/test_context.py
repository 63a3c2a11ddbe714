"""Which tenant the running code has."""

import asyncio
import multiprocessing
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager
from contextvars import Context, copy_context
from functools import partial

import pytest

import zkv
from zkv.client import thread_context
from zkv.client.documents import blocking  # noqa: F401  it says how callers compare their tenants
from zkv.client.tenants import context
from zkv.client.tenants.context import current_tenant
from zkv.core.apps.tenants.tenant import Tenant
from zkv.documents.callers import have_same_variables

app = zkv.App("billing")


def seen(*_):
    try:
        return current_tenant("billing", "the test").name
    except zkv.InvalidRequest:
        return None


async def seen_later():
    await asyncio.sleep(0)
    return seen()


@pytest.fixture(autouse=True)
def _nothing_stays():
    yield
    assert (seen(), context._of_generators) == (None, {})


def test_blocks_nest_for_each_app():
    with app.tenant("a"):
        with app.tenant(7), zkv.App("other").tenant("c"):
            assert seen() == "7"
            with app.tenant(None):
                assert (seen(), current_tenant("other", "").name) == (None, "c")
        assert seen() == "a"
    assert context.ENTRIES.get() == ()


def test_blocks_can_end_out_of_order_and_twice():
    first, second = app.tenant("a"), app.tenant("b")
    first.__enter__()
    second.__enter__()
    for _ in range(2):
        first.__exit__(None, None, None)
        assert seen() == "b"
    second.__exit__(None, None, None)


def test_each_entry_of_a_block_is_a_new_use_of_the_name():
    block = app.tenant("a")
    with block:
        outer = current_tenant("billing", "")
        with app.tenant("b"):
            with block:
                assert current_tenant("billing", "") is not outer
            assert seen() == "b"
        assert current_tenant("billing", "") is outer


def test_threads_share_a_block_but_inherit_none():
    block, together = app.tenant("a"), threading.Barrier(3, timeout=30)

    def work(_):
        before = seen()
        with block:
            together.wait()
            inside = seen()
        return before, inside, seen()

    with app.tenant("b"), ThreadPoolExecutor(3) as pool:
        assert list(pool.map(work, range(3))) == [(None, "a", None)] * 3
        assert pool.submit(copy_context().run, seen).result() == "b"


def test_a_task_has_the_tenant_of_its_creation_while_that_block_is_open():
    async def nested():
        with app.tenant("c"):
            inner = await seen_later()
        return inner, await asyncio.to_thread(seen)

    async def main():
        with app.tenant("a"):
            with app.tenant("b"):
                late = asyncio.create_task(nested())
                await asyncio.sleep(0)
            return await asyncio.gather(late, nested(), seen_later())

    assert asyncio.run(main()) == [("c", None), ("c", "a"), "a"]


def test_the_error_after_a_block_says_what_to_write():
    with app.tenant("a"):
        task = copy_context()
    with pytest.raises(zkv.InvalidRequest, match=r"has ended.*open `with app.tenant\(name\):` in the task"):
        task.run(current_tenant, "billing", "the test")


def test_a_resumed_block_holds_in_its_steps_and_their_tasks_until_its_end():
    block, inner = context.Resumed("billing", Tenant("billing", "a")), app.tenant("b")
    with block:
        task = copy_context()
        inner.__enter__()
    assert (seen(), task.run(seen)) == (None, "a")
    with app.tenant("c"), block:
        assert seen() == "b"
        inner.__exit__(None)
        assert seen() == "a"
    block.end()
    assert task.run(seen) is None


def test_a_thread_that_copies_the_context_of_its_creator_gets_no_block(monkeypatch):
    start = threading.Thread.start

    def start_with_copy(thread):  # as Python does with the flag thread_inherit_context
        thread.run = partial(copy_context().run, thread.run)
        start(thread)

    if not getattr(sys.flags, "thread_inherit_context", False):
        monkeypatch.setattr(threading.Thread, "start", thread_context.without(context.ENTRIES, start_with_copy))
    with app.tenant("a"), ThreadPoolExecutor(1) as pool:
        assert pool.submit(lambda: asyncio.run(seen_later())).result() is None
        assert pool.submit(copy_context().run, seen).result() == "a"


def test_a_chain_of_tasks_collects_no_blocks():
    def next_task(name):
        with app.tenant(name):
            return copy_context()

    task = Context()
    for name in range(100):
        task = task.run(next_task, name)
    assert (task.run(seen), len(task[context.ENTRIES])) == (None, 2)


def test_a_pool_cannot_enter_a_block_for_its_caller():
    with ThreadPoolExecutor(1) as pool:
        with pytest.raises(zkv.InvalidRequest, match="a thread of a pool enters it"):
            pool.submit(wrapped("a").__enter__).result()
        assert pool.submit(seen).result() is None


def test_a_block_that_ends_in_another_context_covers_nothing_more():
    block, thread = app.tenant("a"), Context()
    thread.run(app.tenant("b").__enter__)
    thread.run(block.__enter__)
    with pytest.raises(zkv.InvalidRequest, match="ended in another thread or task"):
        thread.copy().run(block.__exit__, None, None, None)
    assert thread.run(seen) is None


@contextmanager
def wrapped(name):
    with app.tenant(name):
        yield


class Wrapper:
    def __init__(self, name):
        self.stack, self.name = ExitStack(), name

    def __enter__(self):
        self.stack.enter_context(wrapped(self.name))

    def __exit__(self, *error):
        self.stack.__exit__(*error)


BLOCKS = pytest.mark.parametrize("block", [app.tenant, wrapped, Wrapper])


def in_block(name, inner=None):
    with app.tenant(name):
        return seen(), inner and next(inner)


def rows(name, block=app.tenant):
    with block(name):
        yield seen()
        yield seen()
    yield seen()


@BLOCKS
def test_a_context_manager_passes_its_block_on(block):
    with block("a"):
        assert seen() == "a"


@pytest.fixture
def in_a():
    with app.tenant("a"):
        yield


def test_a_fixture_passes_its_block_on(in_a):
    assert seen() == "a"


@BLOCKS
def test_a_generator_and_its_consumer_each_keep_their_tenant(block):
    assert [(one, seen()) for one in rows("a", block)] == [("a", None), ("a", None), (None, None)]
    with app.tenant("c"):
        both = zip(rows("a", block), rows("b", block), strict=True)
        assert [(*two, seen()) for two in both] == [("a", "b", "c"), ("a", "b", "c"), ("c", "c", "c")]
    begun = rows("a", block)
    next(begun)
    assert in_block("b", begun) == ("b", "a")
    begun.close()
    assert context.ENTRIES.get() == ()


def test_blocks_nest_within_a_generator():
    def outer(inner):
        with app.tenant("a"):
            yield in_block("b", inner)
            with app.tenant("d"):
                yield seen(), next(inner)
            yield seen(), next(inner)

    assert list(outer(rows("c"))) == [("b", "c"), ("d", "c"), ("a", "a")]


@BLOCKS
def test_a_generator_keeps_its_tenant_in_each_context(block):
    stream = rows("a", block)
    with app.tenant("b"), ThreadPoolExecutor(2) as pool:
        assert [pool.submit(copy_context().run, next, stream).result() for _ in range(3)] == ["a", "a", "b"]


def test_an_async_generator_and_its_consumer_each_keep_their_tenant():
    @asynccontextmanager
    async def block(name):
        with app.tenant(name):
            yield

    async def stream():
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(block("a"))
            yield await seen_later()
            yield await seen_later()

    async def main():
        async with block("b"):
            found = [(one, await seen_later()) async for one in stream()]
            begun = stream()
            await anext(begun)
            await asyncio.create_task(begun.aclose())
            return found, seen()

    assert asyncio.run(main()) == ([("a", "b")] * 2, "b")


@pytest.mark.parametrize(("outer", "expected"), [("a", "a"), ("b", None)])
def test_a_task_that_may_belong_to_a_generator_gets_no_other_tenant(outer, expected):
    async def stream():
        with app.tenant("a"):
            yield await asyncio.create_task(seen_later())

    async def main():
        with app.tenant(outer):
            return [(one, await asyncio.create_task(seen_later())) async for one in stream()]

    assert asyncio.run(main()) == [(expected, expected)]


def test_a_generator_that_runs_a_loop_leaves_its_tasks_their_tenants():
    def drive(loop, task):
        with app.tenant("a"):
            yield loop.run_until_complete(task)

    loop = asyncio.new_event_loop()
    with app.tenant("b"):
        assert list(drive(loop, loop.create_task(seen_later()))) == ["b"]
    loop.close()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_inherits_no_tenant():
    with app.tenant("a"), multiprocessing.get_context("fork").Pool(1) as pool:
        assert (pool.apply(seen), pool.apply(in_block, ["b"])) == (None, ("b", None))


def test_callers_have_the_same_variables_only_in_one_tenant():
    def variables(name):
        caller = Context()
        caller.run(app.tenant(name).__enter__)
        return caller

    with app.tenant("a"):
        ended = copy_context()
    with app.tenant("a"):
        assert not have_same_variables(ended, copy_context())
    assert have_same_variables(variables("a"), variables("a"))
    assert not have_same_variables(variables("a"), variables("b"))


def test_an_app_of_another_cluster_cannot_replace_the_tenant():
    source, target = zkv.App("billing", "127.0.0.1:1"), zkv.App("billing", "127.0.0.1:2")

    def read():
        with source.tenant("acme"):
            yield source.current_tenant()

    with source.tenant("acme"):
        with pytest.raises(zkv.InvalidRequest, match="different addresses"), target.tenant("demo"):
            pass
        with target.tenant("acme"):
            assert source.current_tenant() == target.current_tenant() == "acme"
        with source.aio.tenant("demo"):
            assert source.current_tenant() == "demo"
    for name in read():
        with target.tenant("demo"):
            assert (name, target.current_tenant()) == ("acme", "demo")
