"""The readers of those old forms of stored data that no archive has."""

import random
from unittest.mock import Mock

import msgspec
import pytest

from tests.documents.store.change_streams import all_events, watch
from tests.documents.store.cut_memory import CutMemory
from tests.documents.store.shop import USERS, Shop
from zkv.backup.format import ArchivedTable, Header
from zkv.backup.selection import Selection
from zkv.core.access.rules import AccessPolicy, LimitedUser, Rate, User
from zkv.core.access.scram import make_verifier
from zkv.core.node.clients.user_access import UserAccess
from zkv.core.protocol.access_messages import PolicyAnswer
from zkv.core.shard.records import decode_replica_record, unknown_of
from zkv.core.shard.salvage.records import Unknown
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.change_streams.resume_tokens import ResumeToken, parse_token
from zkv.documents.store.index_builds.build_leases import running_builds
from zkv.documents.store.layout.bson_codec import encode
from zkv.documents.store.layout.keys import CATALOGUE_LEASES, CATALOGUE_UUIDS


def test_mark_of_damage_without_details_means_the_worst() -> None:
    descriptor = [1, 1, b"a", b"z", 1, [1, []]]
    record = decode_replica_record(msgspec.msgpack.encode([descriptor, 1, 0, [], [], [], [b"c", b"d"]]))
    assert unknown_of(record) == Unknown(((b"c", b"d"),), lacks_state=True, lacks_counter=True)


@pytest.mark.interpreted
def test_stored_users_without_rate_limits_get_them_from_the_same_version() -> None:
    verifier = make_verifier("secret", bytes(16), 4_096)
    stored = AccessPolicy(3, bytes(32), (User("ann", (), verifier),))
    limited = AccessPolicy(3, bytes(32), (LimitedUser("ann", (), verifier, Rate(5)),))
    access = UserAccess(random.Random(1), {b"u": msgspec.msgpack.encode(stored)}, Mock(now_ms=0), Mock(), Mock())
    access.load()
    assert access.adopt(PolicyAnswer(0, limited))
    changes: dict[bytes, bytes | None] = {}
    access.save(changes)
    assert changes == {b"u": msgspec.msgpack.encode(limited)}


def test_staged_tables_of_a_backup_are_not_restored() -> None:
    tables = [ArchivedTable(name, Partitioner.HASH, 0, b"", 1, ()) for name in ("zkv-load-0000002a.orders", "orders")]
    assert Selection().tables_of(Header(1, 1, tuple(tables))) == {1: tables[1]}


def test_empty_lease_of_a_build_shows_no_progress() -> None:
    shop = Shop()
    shop.insert({"_id": 1})
    shop.memory.store(CATALOGUE_LEASES + b"build", (1, b""))
    assert shop.run(running_builds(ALL_RIGHTS)) == []


def test_resume_token_without_commits_has_no_time() -> None:
    data = encode({"cursor": "", "scope": "shop.users", "part": 2}).hex()
    assert parse_token({"_data": data}) == ResumeToken("", b"", "shop.users", part=2, time=0, is_merged=False)


def test_events_of_a_dropped_collection_need_no_record_of_its_uuid() -> None:
    shop = Shop()
    shop.memory = CutMemory()
    shop.memory.wait = shop.wait
    stream = watch(shop, collection="", showExpandedEvents=True)
    shop.insert({"_id": 1})
    shop.run(shop.client.drop_collection(USERS))
    [key] = [key for key in shop.memory.keys if key.startswith(CATALOGUE_UUIDS)]
    shop.memory.store(key, None)
    [inserted] = [event for event in all_events(shop, stream) if event["operationType"] == "insert"]
    assert (inserted["documentKey"], "collectionUUID" in inserted) == ({"_id": 1}, False)
