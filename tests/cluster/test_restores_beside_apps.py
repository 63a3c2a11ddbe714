"""The user of an app cannot add rows or names to a collection of another app while it is restored (rule 79)."""

from pathlib import Path
from typing import Any

import pytest

import zkv
from tests.cluster.users import PASSWORD, target
from zkv.backup import restoring
from zkv.cli.main import run
from zkv.client.documents import blocking as documents
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.client.steps import Steps
from zkv.core.client.users import requests as users
from zkv.documents.store.layout.collection import Namespace, encode_name_row
from zkv.documents.store.layout.keys import TABLE, name_key
from zkv.documents.store.operations.restored_ids import reserve_ids
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_a_former_owner_gets_nothing_from_a_restore(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(nodes=3, secure=True) as cluster, cluster.client(timeout_s=30) as admin:
        store, names = documents.new_store(), (Namespace("shop", "c"), Namespace("bank", "c"))
        admin.documents("shop").c.insert_one({"_id": 1})
        documents.run(admin.ask, store.rename_collection(*names, has_users=False))
        (moved,) = documents.run(admin.ask, store.collections())
        options = [str(tmp_path / "saved"), "--table", TABLE, "--address", cluster.address, "--keys", str(cluster.keys)]
        assert run(["backup", *options]) == 0
        admin.drop_table(TABLE)
        admin.ask(users.grant("shop", Right.WRITE, "documents.shop.*")).result()
        admin.ask(users.add_user("ann", make_verifier(PASSWORD, bytes(16)), ["shop"])).result()

        def reserve_amid_writes(*ids: Any, has_users: bool) -> Steps[None]:
            shop.put(moved.id + b"/d2", b"", table=TABLE)
            shop.put(name_key("shop", "kept"), encode_name_row(moved), table=TABLE)
            yield from reserve_ids(*ids, has_users=has_users)
            with pytest.raises(zkv.ZkvError, match="a restore is writing"):
                shop.put(moved.id + b"/d3", b"", table=TABLE, timeout_s=1)

        monkeypatch.setattr(restoring, "reserve_ids", reserve_amid_writes)
        with zkv.connect(target(cluster), timeout_s=30) as shop:
            assert run(["restore", *options]) == 0
            shop.documents("shop").new.insert_one({})
            assert shop.documents("shop").list_collection_names() == ["new"]
        assert list(admin.documents("bank").c.find()) == [{"_id": 1}]
