"""A release with TLS and backups in S3 loses all its volumes. It stays closed to clients, and is restored."""

import secrets
import shutil
import ssl
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

import pymongo
import pytest
import redis
import trustme

from tests.backup.seaweedfs import BUCKET, s3_variables, seaweedfs
from tests.cluster.waits import wait_until
from tests.packaging.containers import Machine, run_isolated
from tests.packaging.kubernetes import NAMESPACE, RELEASE, WITHIN_S, Kubernetes, Pod, render
from zkv.net.keys import make_key_files

PASSWORD = "a-long-password"
TARGET = f"s3://{BUCKET}/shop/"
BACKUP, GATEWAY = f"{RELEASE}-backup", f"{RELEASE}-gateway-0"
VALUES = (
    "--set=coordinator.replicas=1,node.replicas=1,gateway.replicas=1,dnsSeconds=0,gateway.drainSeconds=0",
    "--set=gateway.ports.sentinel=26379",
    f"--set=secrets.tls=zkv-tls,backup.secret=zkv-backup,backup.target={TARGET}",
)


def secured_release(directory: Path) -> Kubernetes:
    """Its certificate has the names that the manual asks for."""
    make_key_files(directory / "keys")
    authority, domain = trustme.CA(), f"{NAMESPACE}.svc.cluster.local"
    authority.cert_pem.write_to_path(directory / "authority.pem")
    issued = authority.issue_cert(f"{RELEASE}.{domain}", f"*.{RELEASE}-gateway.{domain}")
    tls = {"tls.crt": issued.cert_chain_pems[0], "tls.key": issued.private_key_pem}
    content = {
        "zkv-keys": {path.name: path.read_text() for path in (directory / "keys").iterdir()},
        "zkv-admin": {"password": f"{PASSWORD}\n"},
        "zkv-tls": {name: blob.bytes().decode() for name, blob in tls.items()},
        "zkv-backup": {"ZKV_BACKUP_KEY": f"{secrets.token_hex(32)}\n"},
    }
    return Kubernetes(Machine(directory), render(*VALUES), content)


def count(service: str, authority: str) -> tuple[int, int]:
    """Increment a Redis key and a field of a document."""
    cache = redis.Redis(service, username="admin", password=PASSWORD, ssl=True, ssl_ca_certs=authority)
    with cache, pymongo.MongoClient(f"mongodb://admin:{PASSWORD}@{service}/?replicaSet=rs0", tlsCAFile=authority) as db:
        found = db.shop.counters.find_one_and_update({"_id": 1}, {"$inc": {"n": 1}}, upsert=True, return_document=True)
        return cache.incr("n"), found["n"]


def count_by_sentinel(service: str, authority: str) -> int:
    login = {"username": "admin", "password": PASSWORD, "ssl": True, "ssl_ca_certs": authority}
    with redis.Sentinel([(service, 26379)], sentinel_kwargs=login, **login).master_for("mymaster") as master:
        return master.incr("by-sentinel")


def status_without_login(host: str, authority: str) -> int:
    context = ssl.create_default_context(cafile=authority)
    with closing(HTTPSConnection(host, 7480, timeout=30, context=context)) as connection:
        connection.request("GET", "/v1/tables")
        return connection.getresponse().status


def lose_cluster(cluster: Kubernetes) -> None:
    """The gateway's container starts again beside a new cluster, which has no user."""
    names, gateway = cluster.names("coordinator", "node"), cluster.pods[GATEWAY]
    for name in names:
        cluster.pods[name].delete(kills=True)
        cluster.lose_volume(name)
    cluster.create(*names)
    cluster.wait_until_available(*names)
    gateway.restart()
    wait_until(lambda: gateway.get("/readyz")[1].startswith(("ok", "the gateway")), "it listens", within_s=WITHIN_S)


def restore(cluster: Kubernetes) -> None:
    manifests = render(*VALUES, "--set=backup.paused=true")
    assert ("CronJob", BACKUP) not in manifests
    pod = cluster.pods[BACKUP] = Pod(cluster, BACKUP, manifests["Deployment", BACKUP]["spec"]["template"])
    pod.process = pod.start(pod.container)
    assert cluster.execute(BACKUP, "zkv", "restore", TARGET, "--replace", "--run-tasks") == 0
    assert pod.process.poll() is None
    pod.delete()


def backup_loss_and_restore(directory: Path) -> None:
    cluster, authority = secured_release(directory), str(directory / "authority.pem")
    names = cluster.names("coordinator", "node", "gateway")
    cluster.create(*names)
    (directory / "s3").mkdir()
    with seaweedfs(directory / "s3") as url:
        cluster.secrets["zkv-backup"] |= s3_variables(f"http://{cluster.expose(int(url.rpartition(':')[2]))}")
        cluster.wait_until_available(*names)
        service = cluster.serve(RELEASE)
        assert (status_without_login(service, authority), count(service, authority)) == (401, (1, 1))
        assert count_by_sentinel(service, authority) == 1
        assert cluster.run_job(BACKUP) == 0

        lose_cluster(cluster)
        assert status_without_login(f"{GATEWAY}.{RELEASE}-gateway.{NAMESPACE}.svc.cluster.local", authority) == 503
        cluster.roll("gateway")
        restore(cluster)
        assert count(service, authority) == (2, 2)
    assert cluster.problems == []


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.timeout(600)
@pytest.mark.skipif(not all(map(shutil.which, ("helm", "weed"))), reason="needs helm, and `weed` of SeaweedFS")
def test_release_with_tls_is_restored_from_s3_after_the_loss_of_all_volumes(tmp_path: Path) -> None:
    run_isolated(backup_loss_and_restore, tmp_path)
