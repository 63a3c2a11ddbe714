"""Backups and points in time bring back an app with its jobs, their delays and its cached results."""

from collections.abc import Iterator
from pathlib import Path
from secrets import token_hex

import pytest

import zkv
from zkv.backup.encryption import load_keys
from zkv.backup.locations import locate
from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.restoring import Restore
from zkv.cli.main import run
from zkv.client import runners
from zkv.client.documents import blocking as documents
from zkv.client.queues.blocking import wall_ms
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.formats import apps
from zkv.documents.store.layout.collection import Namespace
from zkv.testing import run_jobs
from zkv.testing.single_node import SingleNode

pytestmark = pytest.mark.cluster
LARGE = "x" * 1_500_000


class Shop:
    """An app whose cached `page` shows its number of orders."""

    def __init__(self, client: zkv.Client, name: str) -> None:
        self.app, self.computed = client.app(name), 0
        self.orders, self.mail = self.app.collection("orders"), self.app.queue("mail")

        @self.app.memoize(ttl_s=1_000, name="page")
        def page(size: int) -> str:
            self.computed += 1
            return str(self.orders.count_documents({})) * size

        self.page = page


@pytest.fixture(scope="module")
def cluster() -> Iterator[SingleNode]:
    with SingleNode() as running:
        yield running


@pytest.fixture(scope="module")
def saved(cluster: SingleNode, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with a backup `full.zkv`, and with `points` whose last segment has the app."""
    home = tmp_path_factory.mktemp("saved")
    (home / "points").mkdir()
    location, _ = locate(str(home / "points"), load_keys(None))
    recorder = Recorder(1_000, 600_000, wall_ms, lambda: token_hex(8), location.writing, lambda header: header)
    with cluster.client(timeout_s=30) as client:
        shop = Shop(client, "shop")
        shop.orders.insert_one({"_id": 1})
        first = runners.run(client.ask, record_point(recorder, None))
        view = documents.new_store().create_collection(Namespace("shop", "all"), {"viewOn": "orders"})
        documents.run(client.ask, view)
        for value in ("dead", LARGE, "second"):
            shop.mail.put(value)
        shop.mail.claim().fail("no route")
        shop.mail.put("later", delay_s=2_000)
        assert (shop.page(1), len(shop.page(len(LARGE)))) == ("1", len(LARGE))
        runners.run(client.ask, record_point(recorder, first))
    assert run(["backup", str(home / "full.zkv"), "--address", cluster.address]) == 0
    return home


@pytest.fixture
def client(cluster: SingleNode, saved: Path) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=30) as client:
        cluster.empty(client)
        assert not list(client.scan(table="documents"))
        yield client


def restore(cluster: SingleNode, saved: Path, words: str) -> int:
    source, *options = words.split()
    return run(["restore", str(saved / source), *options, "--address", cluster.address])


def use(shop: Shop) -> None:
    shop.orders.insert_many([{"_id": 2}, {"_id": 3}])
    shop.app.collection("newer").insert_one({})
    shop.mail.put("newer")
    assert (shop.page(1), shop.page(2)) == ("2", "22")


def assert_restored(client: zkv.Client, name: str) -> None:
    shop, rows = Shop(client, name), QueueRows("documents", "mail", app=name)
    assert list(shop.app.collection("all").find()) == [{"_id": 1}]
    assert not shop.app.collection("newer").count_documents({})
    results = [key for key, _ in client.scan(prefix=apps.results_prefix(name), table="documents")]
    assert [0 < client.get_entry(key, table="documents").ttl_s <= 1_000 for key in results] == [True, True]
    assert (shop.page(1), len(shop.page(len(LARGE))), shop.computed, shop.page(2)) == ("1", len(LARGE), 0, "11")
    assert shop.mail.counts() == (2, 1, 0, 1)
    ((key, _),) = client.scan(prefix=rows.timed.start, table="documents")
    assert 1_000_000 < rows.due_ms(key) - runners.run(client.ask, rows.read_now_ms()) <= 2_000_001
    shop.mail.put("third")
    assert [shop.mail.claim(timeout_s=0).value for _ in range(3)] == [LARGE, "second", "third"]


@pytest.mark.parametrize("source", ["full.zkv", "points --to latest"])
@pytest.mark.parametrize("selection", ["--app shop", "--table documents"])
def test_app_is_replaced(cluster: SingleNode, client: zkv.Client, saved: Path, source: str, selection: str) -> None:
    use(Shop(client, "shop"))
    selection += " --run-tasks"  # the recorded points do not name their cluster
    assert restore(cluster, saved, f"{source} {selection}") != 0
    assert Shop(client, "shop").mail.counts().ready == 1
    assert restore(cluster, saved, f"{source} {selection} --replace") == 0
    assert_restored(client, "shop")


def test_app_returns_under_another_name_beside_the_present_one(
    cluster: SingleNode, client: zkv.Client, saved: Path
) -> None:
    use(shop := Shop(client, "shop"))
    assert restore(cluster, saved, "full.zkv --app shop --as copy") == 0
    assert Shop(client, "copy").mail.claim(timeout_s=0) is None
    assert run(["queues", "resume", "mail", "--app", "copy", "--address", cluster.address]) == 0
    assert_restored(client, "copy")
    assert (shop.page(1), shop.computed, shop.mail.counts().ready) == ("2", 2, 1)


def test_grouped_results_return_as_they_were_saved(cluster: SingleNode, client: zkv.Client, tmp_path: Path) -> None:
    page = client.app("shop").memoize(ttl_s=1_000, name="grouped", group="tenant")(lambda tenant, number: state)
    state = "saved"
    assert [page("kept", 1), page("dropped", 1)] == ["saved", "saved"]
    page.invalidate_group("dropped")
    assert run(["backup", str(tmp_path / "groups.zkv"), "--address", cluster.address]) == 0
    state = "later"
    assert [page("kept", 2), page("dropped", 1)] == ["later", "later"]
    assert restore(cluster, tmp_path, "groups.zkv --app shop --replace") == 0
    state = "new"
    assert [page("kept", 1), page("kept", 2), page("dropped", 1)] == ["saved", "new", "new"]


def test_app_returns_in_a_new_cluster_and_its_jobs_precede_new_ones(saved: Path) -> None:
    with SingleNode() as other, other.client(timeout_s=30) as client:
        assert restore(other, saved, "full.zkv --app shop --run-tasks") == 0
        assert_restored(client, "shop")


@pytest.mark.promise("cached-results")
def test_restored_collection_leaves_the_jobs_and_no_result(
    cluster: SingleNode, client: zkv.Client, saved: Path
) -> None:
    use(shop := Shop(client, "shop"))
    assert restore(cluster, saved, "full.zkv --collection shop.orders --replace") == 0
    assert (shop.page(1), shop.page(2), shop.mail.counts()) == ("1", "11", (1, 0, 0, 0))


@pytest.mark.parametrize("selection", ["--app shop", "--table documents"])
def test_result_that_is_computed_during_a_restore_does_not_stay(
    cluster: SingleNode, client: zkv.Client, saved: Path, selection: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def show_after_a_visit(*arguments: object) -> None:
        assert Shop(client, "shop").page(2) == "00"
        show(*arguments)

    show = Restore._show
    monkeypatch.setattr(Restore, "_show", show_after_a_visit)
    assert restore(cluster, saved, f"full.zkv {selection}") == 0
    assert_restored(client, "shop")


def test_export_has_the_jobs_but_no_row_that_must_expire(
    cluster: SingleNode, client: zkv.Client, tmp_path: Path
) -> None:
    use(shop := Shop(client, "shop"))
    assert shop.mail.claim() is not None
    words = [str(tmp_path / "rows.jsonl"), "--table", "documents", "--address", cluster.address]
    assert run(["export", *words]) == 0
    cluster.empty(client)
    assert run(["import", *words]) == 0
    assert (shop.page(1), shop.computed, shop.mail.counts()) == ("2", 3, (1, 0, 0, 0))


def test_restored_tasks_keep_their_results_limits_and_order(
    cluster: SingleNode, client: zkv.Client, tmp_path: Path
) -> None:
    app, calls = client.app("shop"), []

    @app.task(concurrency=1, rate="4/h")
    def step(number: int) -> int:
        if number == 1:
            raise zkv.Postpone(2_000)
        calls.append(number)
        return number

    done, postponed, cancelled, _ = [step.enqueue(number) for number in range(4)]
    run_jobs(app)
    assert cancelled.cancel()
    assert run(["backup", str(tmp_path / "tasks.zkv"), "--address", cluster.address]) == 0
    cluster.empty(client)
    assert restore(cluster, tmp_path, "tasks.zkv --app shop") == 0
    for number in (4, 5):
        step.enqueue(number)
    assert (done.result(timeout_s=0), postponed.status().state, run_jobs(app)) == (0, "delayed", 0)
    assert postponed.cancel()
    assert (run_jobs(app), calls) == (2, [0, 3, 4])
