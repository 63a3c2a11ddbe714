"""A changefeed and a continuous backup follow a table, and the last release restores the backups of this code."""

import shutil
import subprocess
from itertools import islice

import zkv
from tests.cluster.backup_follower import Follower
from tests.cluster.released_cluster import ReleasedCluster
from tests.released.clients import command
from tests.released.upgrade.scene import Scene, Subject


class FollowedRows(Subject):
    """Leaders of both releases serve the changefeed, so it shows whether their replicas have the same versions."""

    def __init__(self, scene: Scene) -> None:
        self._scene, self._client = scene, scene.client
        self._written: list[tuple[bytes, int]] = []
        self._seen: list[tuple[bytes, int]] = []
        self._saved = 0  # the number of writes before `save`
        self._points = scene.directory / "points"
        self._points.mkdir()
        self._client.create_table("rows", shards=3)
        self._feed = self._client.watch(table="rows", timeout_s=60)
        self._follower = scene.enter_context(Follower(scene.cluster, str(self._points), every="2s"))
        scene.repeat(self._write, 0.5)
        scene.between_restarts.append(self._read_feed)

    def _write(self) -> None:
        key = b"%d" % len(self._written)
        version = self._client.put(key, "v", ttl_s=5_000, table="rows")
        self._client.expire(key, None if int(key) % 2 else 9_000, table="rows")
        self._written.append((key, version))

    def _read_feed(self) -> None:
        self._seen += [(one.key, one.version) for one in islice(self._feed, len(self._written) - len(self._seen))]

    def _check_restored(self, client: zkv.Client, table: str, count: int) -> None:
        for key, _ in self._written[:count]:
            ttl_s = client.get_entry(key, table=table).ttl_s
            assert ttl_s is None if int(key) % 2 else 8_000 < ttl_s <= 9_000

    def save(self, tenant: str) -> None:
        """Take each kind of backup with this code: of the cluster, of a tenant, and a copy of the points."""
        cluster, directory = self._scene.cluster, self._scene.directory
        self._saved = len(self._written)
        command(cluster, "backup", str(directory / "full.zkv"))
        command(cluster, "backup", str(directory / "tenant.zkv"), "--tenant", tenant)
        self._follower.point_after_now()
        shutil.copytree(self._points, directory / "saved points")

    def restore_saved(self, old: ReleasedCluster, tenant: str) -> None:
        """Restore what `save` took with the last release. The tenant gets the name `copy`."""
        for source, *options in (
            ["full.zkv"],
            ["saved points", "--to", "latest", "--table", "rows", "--as", "from_points"],
            ["tenant.zkv", "--tenant", tenant, "--as", "copy"],
        ):
            restore = old.released("restore", str(self._scene.directory / source), *options, "--address", old.address)
            subprocess.run(restore, check=True)
        with old.client(timeout_s=60) as client:
            for table in ("rows", "from_points"):
                self._check_restored(client, table, self._saved)

    def check(self) -> None:
        self._read_feed()
        assert sorted(self._seen) == sorted(self._written)
        assert [(key, self._client.get_entry(key, table="rows").version) for key, _ in self._written] == self._written
        point = self._follower.point_after_now()
        command(self._scene.cluster, "restore", str(self._points), "--to", point, "--table", "rows", "--as", "restored")
        self._check_restored(self._client, "restored", len(self._written))
