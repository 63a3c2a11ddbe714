"""A watcher returns each change of its collection once and in order, or raises an error (rule 115)."""

import random
import re
from base64 import urlsafe_b64decode
from contextlib import suppress
from typing import Any

import msgspec
import pytest

from tests.documents.store.shop import USERS
from tests.documents.store.stepping import Running, at_each_step
from tests.documents.store.tenant_shop import INVOICES, TenantShop, invoices_of
from zkv.core.client.changefeeds.changefeed import ChangesRequest
from zkv.core.client.changefeeds.cursor import RangePosition, encode_cursor
from zkv.core.client.request import WAIT
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.errors import InvalidWatchToken
from zkv.documents.methods import CollectionMethods
from zkv.documents.store.change_streams import watch_tokens
from zkv.documents.store.change_streams.collection_watch import CollectionWatch
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.watch_tokens import Place, decrypted_place, place_of, read_token, write_token
from zkv.documents.store.layout.collection import Namespace
from zkv.errors import HistoryGone, NoSuchTenant, Timeout, Unavailable

pytestmark = pytest.mark.rule(115)

OTHER = USERS._replace(collection="other")
both_placements = pytest.mark.parametrize("namespace", [USERS, INVOICES], ids=["shared", "tenant"])
present_or_not = pytest.mark.parametrize("exists", [True, False], ids=["present", "absent"])


def plain_token(place: Place) -> str:
    """A token as anyone can write it, and as the last release does."""
    return watch_tokens._text(USERS, msgspec.msgpack.encode(place))


class Watched(TenantShop):
    def __init__(self, namespace: Namespace = USERS, *, exists: bool = True) -> None:
        super().__init__()
        self.namespace = namespace
        self.methods = CollectionMethods(self.client, namespace)
        if exists:
            self.add(0)

    def add(self, *ids: int, namespace: Namespace | None = None) -> None:
        self.run(self.client.insert(namespace or self.namespace, [{"_id": one} for one in ids]))

    def opening(self, after: object = None, namespace: Namespace | None = None) -> Any:
        return CollectionMethods(self.new_client(), namespace or self.namespace).watch(after)

    def watch(self, after: object = None, namespace: Namespace | None = None) -> CollectionWatch:
        return self.run(self.opening(after, namespace))

    def changes(self, watch: CollectionWatch) -> list[Any]:
        found = []
        for _ in range(30):
            self.run(watch.read(1))
            while watch.has_change:
                found.append(watch.take())
        return found

    def ids(self, watch: CollectionWatch) -> list[int]:
        return [one.id for one in self.changes(watch)]


@both_placements
@present_or_not
def test_each_token_continues_behind_its_change(namespace, exists):
    shop = Watched(namespace, exists=exists)
    watch = shop.watch()
    first = watch.token
    shop.add(1, 2)
    shop.add(9, namespace=namespace._replace(collection="other"))
    shop.run(shop.client.update(namespace, [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}}] * 2))
    shop.run(shop.methods.create_index("n"))
    shop.run(shop.methods.replace_one({"_id": 2}, {"m": 1}))
    shop.run(shop.methods.delete_one({"_id": 1}))
    found = shop.changes(watch)
    assert [(one.operation, one.id, one.document) for one in found] == [
        ("insert", 1, {"_id": 1}),
        ("insert", 2, {"_id": 2}),
        ("update", 1, {"_id": 1, "n": 1}),
        ("update", 1, {"_id": 1, "n": 2}),
        ("update", 2, {"_id": 2, "m": 1}),
        ("delete", 1, None),
    ]
    for at, token in enumerate([first, *[one.token for one in found]]):
        assert re.fullmatch(r"[\w-]{1,64}", token)
        assert [one.document for one in shop.changes(shop.watch(token))] == [one.document for one in found[at:]]
    assert shop.changes(shop.watch(watch.token)) == []


def test_the_token_of_a_watcher_does_not_pass_unreturned_changes():
    shop = Watched()
    watch = shop.watch()
    shop.add(1, 2, 3)
    shop.run(watch.read(1))
    assert shop.ids(shop.watch(watch.token)) == [1, 2, 3]
    watch.take()
    assert shop.ids(shop.watch(watch.token)) == [2, 3]


def test_a_sharded_collection_has_one_order():
    shop = Watched(exists=False)
    early = shop.watch()
    shop.run(shop.client.create_collection(USERS, is_sharded=True))
    shop.memory.cuts = list(shop.run(shop.client.current(USERS)).prefixes[4::4])
    watch = shop.watch()
    for number in range(12):
        shop.add(number)
    found = shop.changes(watch)
    assert [one.id for one in found] == shop.ids(early) == list(range(12))
    assert shop.ids(shop.watch(found[5].token)) == list(range(6, 12))


@both_placements
def test_a_token_outlasts_the_cut_of_its_collection(namespace):
    shop = Watched(namespace)
    watch, catalogue = shop.watch(), shop.client._state.catalogue
    token = watch.token
    shop.add(1)
    collection = shop.run(catalogue.current(namespace))
    assert shop.run(catalogue.add_roots(collection))
    shop.memory.cuts = [collection.id + b"/", collection.id + b"/e"]
    shop.add(2, 3)
    found = shop.changes(watch)
    assert [one.id for one in found] == shop.ids(shop.watch(token)) == [1, 2, 3]
    assert shop.ids(shop.watch(found[1].token)) == [3]


@both_placements
def test_a_creation_during_the_start_is_not_missed(namespace):
    for shop, opening in at_each_step(lambda: Watched(namespace, exists=False), Watched.opening):
        shop.add(1)
        watch = opening.finish()
        shop.add(2)
        assert shop.ids(watch)[-1:] == [2]


def test_a_creation_during_a_long_pause_is_not_missed():
    shop = Watched(exists=False)
    watch = shop.watch()
    shop.add(1)
    shop.wait(600)
    assert shop.ids(watch) == [1]


@present_or_not
def test_an_error_or_an_interrupt_at_any_request_loses_nothing(exists):
    def fail(request):
        raise Unavailable("no leader")

    for requests in range(1, 12):
        for is_interrupt in (True, False):
            shop = Watched(exists=exists)
            watch = shop.watch()
            shop.add(1, 2)

            def reads(watch=watch):
                while not watch.has_change:
                    yield from watch.read(1)

            steps = reads()
            running = Running(shop, steps).advance(requests)
            shop.memory.before = fail
            with suppress(Unavailable):
                steps.close() if is_interrupt else running.finish()
            shop.memory.before = lambda request: None
            assert shop.ids(watch) == [1, 2]


LOSSES = {
    "drop": lambda shop: shop.run(shop.methods.drop()),
    "drop and creation": lambda shop: (shop.run(shop.methods.drop()), shop.add(7)),
    "rename": lambda shop: shop.run(shop.client.rename_collection(USERS, OTHER)),
    "replacement": lambda shop: shop.run(
        shop.client.rename_collection(OTHER._replace(collection="new"), USERS, drop_target=True)
    ),
}


@present_or_not
@pytest.mark.parametrize("lose", LOSSES.values(), ids=LOSSES)
def test_the_loss_of_the_collection_raises_after_its_changes(lose, exists):
    shop = Watched(exists=exists)
    shop.add(8, namespace=OTHER._replace(collection="new"))
    watch = shop.watch()
    token = watch.token
    shop.add(1)
    lose(shop)
    if exists:
        shop.run(watch.read(1))
        assert watch.take().id == 1
    for call in (lambda: shop.changes(watch), lambda: shop.changes(watch), lambda: shop.watch(token)):
        with pytest.raises(HistoryGone, match=r"users cannot be continued.*without a token"):
            call()


@pytest.mark.parametrize("source", [OTHER, Namespace("bank", "users")])
def test_a_collection_that_arrives_with_documents_raises(source):
    shop = Watched(exists=False)
    watch = shop.watch()
    shop.add(1, namespace=source)
    shop.run(shop.client.rename_collection(source, USERS))
    with pytest.raises(HistoryGone):
        shop.changes(watch)
    assert not watch.has_change


@present_or_not
@pytest.mark.parametrize("has_successor", [True, False])
def test_a_dropped_tenant_raises(exists, has_successor):
    shop = Watched(INVOICES, exists=exists)
    watch = shop.watch()
    assert shop.changes(watch) == []
    shop.drop("acme")
    if has_successor:
        shop.create("acme")
        shop.add(1)
    with pytest.raises(NoSuchTenant):
        shop.changes(watch)
    with pytest.raises(HistoryGone if has_successor else NoSuchTenant):
        shop.watch(watch.token)


def test_lost_history_says_what_helps():
    def refuse(request):
        if isinstance(request, ChangesRequest):
            raise HistoryGone("the shard has dropped changes")

    shop = Watched()
    watch, shop.memory.before = shop.watch(), refuse
    with pytest.raises(HistoryGone, match=r"has dropped changes.*read the documents again"):
        shop.changes(watch)


def test_other_tokens_are_refused_without_a_request():
    shop, rng = Watched(INVOICES), random.Random(1)
    shop.create("other")
    own = shop.watch().token
    foreign = [shop.watch(None, one).token for one in (invoices_of("other"), INVOICES._replace(collection="x"), USERS)]
    damaged = [own[:at] + "é" + own[at + 1 :] for at in range(len(own))] + [own[:at] for at in range(len(own))]
    drawn = [rng.randbytes(40).decode("latin-1") for _ in range(50)]
    requests = shop.memory.requests
    for token in (*foreign, *damaged, *drawn, own + "A", own.encode(), {"$gt": ""}, 7, "\ud800", "A" * 1_000_000):
        with pytest.raises(InvalidWatchToken):
            shop.watch(token)
    assert shop.memory.requests == requests


def test_a_forged_token_reads_only_what_was_written_under_the_name():
    shop = Watched(exists=False)
    shop.add(1, namespace=OTHER)
    foreign = read_token(OTHER, shop.watch(None, OTHER).token)
    shop.add(2, namespace=OTHER)
    with pytest.raises(HistoryGone):
        shop.watch(plain_token(foreign))
    shop.run(shop.client.rename_collection(OTHER, USERS))
    watch = shop.watch(plain_token(foreign))
    with pytest.raises(HistoryGone):
        shop.run(watch.read(1))
    late = shop.watch(plain_token(read_token(USERS, shop.watch().token)._replace(time=2**63 - 1)))
    shop.run(shop.client.rename_collection(USERS, OTHER))
    with pytest.raises(HistoryGone):
        shop.changes(late)


def test_a_forged_token_cannot_cause_many_requests():
    shop = Watched()
    place = read_token(USERS, shop.watch().token)
    (own,) = place.ranges
    many = tuple(own._replace(start=b"/d%04d" % number, version=number % 2) for number in range(1_000))
    long = own, own._replace(start=b"/" * 100_000, version=0)
    for forged in (many, long, (own._replace(version=own.version + 9),)):
        with pytest.raises(HistoryGone, match="positions"):
            shop.watch(plain_token(place._replace(ranges=forged)))


def cut_at_an_id() -> tuple[Watched, str]:
    """Return a collection whose two shards have different versions, and a token that has their border."""
    shop = Watched()
    collection = shop.run(shop.client.current(USERS))
    shop.memory.cuts = [collection.id + b"/d\x3csecret"]
    page = shop.memory._changes_page

    def lagging_page(window, most=None):
        found = page(window, most)
        is_first = not window.position and found.end == shop.memory.cuts[0]
        return found._replace(position=position_of(shop.memory.version)) if is_first else found

    shop.memory._changes_page = lagging_page
    return shop, shop.watch().token


def test_a_token_hides_the_borders_of_its_collection():
    shop, token = cut_at_an_id()
    assert b"secret" not in urlsafe_b64decode(token + "==")
    shop.add(1, 2)
    found = shop.changes(shop.watch(token))
    assert [one.id for one in found] == [1, 2]
    assert shop.ids(shop.watch(found[0].token)) == [2]
    for lose in (lambda: shop.run(shop.methods.drop()), lambda: shop.add(3)):
        lose()
        with pytest.raises(HistoryGone, match="dropped, renamed or replaced"):
            shop.watch(token)


def test_a_plain_token_works_only_with_the_exact_borders():
    shop, token = cut_at_an_id()
    place = decrypted_place(read_token(USERS, token), shop.run(shop.client.current(USERS)).uuid)
    shop.add(1)
    assert shop.ids(shop.watch(plain_token(place))) == [1]
    first, second = place.ranges
    for guess in (second.start[:-1], second.start + b"s"):
        with pytest.raises(HistoryGone, match="positions"):
            shop.watch(plain_token(place._replace(ranges=(first, second._replace(start=guess)))))


def test_a_token_has_no_key_of_a_neighbour():
    own, before, after = b"b" * 16, b"a" * 16 + b"/dsecret", b"c" * 16 + b"/dsecret"
    for key, version in ((before, 5), (after, 6)):
        ranges = [(b"", before, b""), (before, after, position_of(5, key)), (after, b"", position_of(9, after))]
        place = place_of(ResumeToken(encode_cursor(1, map(RangePosition._make, ranges)), own, ""))
        assert place.ranges == ((b"", version, b""),)
        assert b"secret" not in urlsafe_b64decode(write_token(USERS, place, b"") + "==")


@present_or_not
def test_an_idle_watcher_sends_one_request_for_each_wait_and_advances(exists):
    shop = Watched(exists=exists)
    watch = shop.watch()
    shop.run(watch.read(1))
    first = read_token(USERS, watch.token)
    shop.add(1, namespace=OTHER)
    sent = []
    shop.memory.before = sent.append
    shop.run(watch.read(30))
    assert len(sent) == 1
    shop.wait(600)
    shop.run(watch.read(30))
    assert read_token(USERS, watch.token).ranges[0].version > first.ranges[0].version


def test_a_large_document_has_the_state_after_its_change():
    shop = Watched()
    watch = shop.watch()
    for letter in "ab":
        shop.run(shop.methods.update_one({"_id": 0}, {"$set": {"text": letter * 1_100_000}}))
    assert [one.document["text"][0] for one in shop.changes(watch)] == ["a", "b"]


@both_placements
@pytest.mark.parametrize("error", [Timeout, Unavailable])
def test_a_wait_that_is_shorter_than_the_answer_of_a_shard_is_no_error(namespace, error):
    shop, waits = Watched(namespace, exists=False), []

    def answer_too_late(request: Any) -> None:
        if getattr(getattr(request, "request", request), "kind", None) == WAIT:
            waits.append(request)
            raise error("no answer in time", effect="none")

    watch = shop.watch()
    shop.memory.before = answer_too_late
    assert shop.ids(watch) == []
    assert waits
    shop.add(1)
    assert shop.ids(watch) == [1]
