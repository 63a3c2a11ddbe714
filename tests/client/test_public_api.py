"""What `zkv` exports: each name has a docstring, and each asyncio class has the methods of its synchronous twin."""

import inspect
import re
import subprocess
import sys
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, get_args

import pytest

import zkv
from zkv.client.io.socket_loop import target_of
from zkv.core.client.durations import seconds

EXPORTS = {name: getattr(zkv, name) for name in zkv.__all__ if name != "__version__"}
CLASSES = {name: one for name, one in EXPORTS.items() if inspect.isclass(one)}
TWINS = [name for name in CLASSES if f"Async{name}" in CLASSES]
WITHOUT_TWIN = {"Client.pipeline", "LazyClient.pipeline", "AsyncChangeIterator.begin", "AsyncTableWatch.begin"}
WITHOUT_TWIN |= {"AsyncDocumentCursor.aclose", "AsyncFoundDocuments.aclose", "AsyncFoundModels.aclose"}
WITHOUT_TWIN |= {"AsyncPipelineResults.aclose", "AsyncSearchResults.aclose", "AsyncWatcher.aclose"}
WITHOUT_TWIN |= {f"ValueReader.{name}" for name in ("read1", "peek", "readable", "seekable")}  # of `io` only
WITHOUT_TWIN |= {"ValueWriter.writable"}


def members(kind: type) -> dict[str, Any]:
    """The public methods and properties that zkv defines."""
    own = [base for base in reversed(kind.__mro__) if base.__module__.startswith("zkv")]
    found = {name: member for base in own for name, member in vars(base).items() if not name.startswith("_")}
    return {name: member for name, member in found.items() if inspect.isfunction(member) or type(member) is property}


def as_synchronous(annotation: object) -> str:
    """The names in an annotation, without those that only say that it is for asyncio."""
    names = re.findall(r"(\w+)(?![\w.])", str(annotation))
    names = [name.removeprefix("Async").replace("ResultFuture", "Future") for name in names]
    return " ".join(name for name in names if name not in ("Awaitable", "class", "ForwardRef"))


def shape(member: Any) -> list[object]:
    signature = inspect.signature(member.fget if type(member) is property else member)
    arguments = [
        (one.name, one.kind, one.default, as_synchronous(one.annotation)) for one in signature.parameters.values()
    ]
    return [type(member), *arguments, as_synchronous(signature.return_annotation)]


def classes_in(annotation: object) -> Iterator[type]:
    if inspect.isclass(annotation):
        yield annotation
    for inner in get_args(annotation):
        yield from classes_in(inner)


def test_each_asyncio_class_has_a_twin() -> None:
    assert [name for name in CLASSES if name.startswith("Async") and name[5:] not in TWINS] == []
    assert {"Client", "Collection", "Lease", "Lock", "Snapshot", "Transaction"} <= set(TWINS)


@pytest.mark.parametrize("name", TWINS)
def test_twins_have_equal_signatures(name: str) -> None:
    blocking, twin = (
        {member: shape(one) for member, one in members(CLASSES[kind]).items() if f"{kind}.{member}" not in WITHOUT_TWIN}
        for kind in (name, f"Async{name}")
    )
    assert twin == blocking


def test_connect_functions_have_equal_signatures() -> None:
    assert shape(zkv.connect) == shape(zkv.connect_async)


def test_pipeline_has_the_methods_that_the_client_names() -> None:
    pipelined = {name: shape(member)[:-1] for name, member in members(zkv.Pipeline).items() if name != "wait"}
    assert pipelined == {name: shape(getattr(zkv.Client, name))[:-1] for name in pipelined}
    assert set(re.findall(r"`(\w+)`", zkv.Client.pipeline.__doc__ or "")) == set(pipelined)


@pytest.mark.interpreted  # compiled classes have no docstrings
def test_each_public_name_has_a_docstring_of_its_own() -> None:
    public = EXPORTS | {f"requests.{name}": getattr(zkv.requests, name) for name in zkv.requests.__all__}
    public |= {f"{name}.{member}": one for name, kind in CLASSES.items() for member, one in members(kind).items()}
    texts = {name: one.__doc__ or "" for name, one in public.items()}
    assert [
        name for name, text in texts.items() if not re.match(r"(?!See |The same ).* .*\.$", text, re.MULTILINE)
    ] == []


def test_each_error_of_a_call_is_exported() -> None:
    errors = {one for one in vars(zkv.errors).values() if inspect.isclass(one) and issubclass(one, zkv.ZkvError)}
    assert errors <= set(CLASSES.values())


def test_each_class_that_a_method_returns_is_exported() -> None:
    kinds = [kind for kind in CLASSES.values() if kind.__module__.startswith("zkv.client")]
    methods = [one for kind in kinds for one in members(kind).values() if inspect.isfunction(one)]
    returned = {kind for one in methods for kind in classes_in(inspect.signature(one).return_annotation)}
    assert {kind for kind in returned if kind.__module__.startswith("zkv")} <= set(CLASSES.values())


def test_import_of_the_package_loads_no_client() -> None:
    code = "import sys, zkv; print(*sorted(name for name in sys.modules if name.startswith(('zkv', 'zmq', 'bson'))))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == ["zkv", "zkv.errors"]


def test_without_addresses_the_environment_or_the_local_cluster_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("ZKV_ADDRESS", raising=False)
    monkeypatch.delenv("ZKV_KEYS", raising=False)
    assert target_of((), None) == (("127.0.0.1:7400",), None, None)
    monkeypatch.setenv("ZKV_ADDRESS", "a:1,b:2")
    monkeypatch.setenv("ZKV_KEYS", "variable.keys")
    assert target_of((), None) == (("a:1", "b:2"), "variable.keys", None)
    assert target_of((), "given.keys")[1] == "given.keys"
    assert target_of(("c:3",), None) == (("c:3",), None, None)
    monkeypatch.setenv("ZKV_ADDRESS", "zkv://ada:secret@a:1/?keys=string.keys")
    assert target_of((), None) == (("a:1",), "string.keys", ("ada", "secret"))
    with pytest.raises(zkv.InvalidRequest, match="at least one"):
        target_of(([],), None)


def test_duration_is_seconds_or_a_timedelta() -> None:
    assert [seconds(one, "wait_s") for one in (90, 90.0, timedelta(minutes=1.5))] == [90.0] * 3
    for wrong in ("90", None, float("nan"), 10**400):
        with pytest.raises(zkv.InvalidRequest, match="wait_s"):
            seconds(wrong, "wait_s")
