"""`zkv queues`, and the metrics of the same queues."""

import json
import tracemalloc
from unittest.mock import ANY
from urllib.request import urlopen

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_queues_are_listed_and_dead_letters_changed(capsys: pytest.CaptureFixture[str]) -> None:
    def queues(words: str, code: int = 0) -> str:
        assert run(["queues", *words.split(), "--address", cluster.address]) == code
        return capsys.readouterr().out

    with Cluster(nodes=1, gateways=1) as cluster, cluster.client(timeout_s=30) as client:
        assert queues("--json") == "[]\n"
        mail = client.queue("mail")
        ids = sorted(mail.put({"to": "ada"}) for _ in range(4))
        for job in mail.jobs(timeout_s=0):
            job.fail("no\nroute")
        mail.put(1)
        mail.put(2, delay_s=1_000)
        assert queues("").splitlines()[1].split()[:6] == ["mail", "2", "1", "1", "0", "4"]
        assert json.loads(queues("--json"))[0]["oldest_s"] > 0
        with urlopen(f"{cluster.http_url}/metrics") as response:
            samples = dict(line.rsplit(" ", 1) for line in response.read().decode().splitlines())
        labels = '{table="queues",queue="mail"}'
        assert (samples[f"zkv_queue_length{labels}"], samples[f"zkv_queue_dead_letters{labels}"]) == ("2", "4")
        assert float(samples[f"zkv_queue_oldest_job_seconds{labels}"]) > 0

        letter = {"id": ids[1], "attempts": 1, "error": "no\nroute", "value": '{"to":"ada"}'}
        letter |= {"task": "", "failed_at": ANY, "traceback": ""}
        assert json.loads(queues(f"show mail --limit 1 --after {ids[0]} --json")) == [letter]
        assert queues("show mail").count("no route") == 4
        for words in ("requeue mail", "discard mail --all"):
            queues(words, 2)
        queues("--table absent discard mail --all --yes", 1)
        queues("show mail --table mistyped", 1)
        assert queues(f"discard mail unknown {ids[0]}", 3) == f"discarded {ids[0]}\n"
        assert queues("requeue mail --all").split()[1::2] == ids[1:]
        assert mail.counts() == (4, 1, 0, 0)

        scans = client.app("shop").queue("scans", codec="bytes")
        client.app("blog").queue("two\nlines").put(1)
        for _ in range(8):
            scans.put(b"x" * 4_000_000)
            scans.claim().fail("unreadable")
        assert [(one["queue"], one["dead"]) for one in json.loads(queues("--app shop --json"))] == [("scans", 8)]
        lines = [line.split()[:2] for line in queues("--table documents").splitlines()]
        assert lines == [["app", "queue"], ["blog", "two\\nlines"], ["shop", "scans"]]
        queues("--app shop --table other", 2)

        def has_metric() -> bool:
            with urlopen(f"{cluster.http_url}/metrics") as response:
                return b'zkv_queue_dead_letters{table="documents",app="shop",queue="scans"} 8' in response.read()

        wait_until(has_metric, "the metrics have the app")
        (letter,) = json.loads(queues("show scans --app shop --limit 1 --json"))
        assert len(letter["value"]) == 4_000_000
        queues(f"requeue scans {letter['id']} --app shop")
        tracemalloc.start()
        try:
            assert queues("show scans --app shop").count("xxx...") == 7
            assert queues("discard scans --app shop --all --yes").count("discarded") == 7
            assert tracemalloc.get_traced_memory()[1] < 14_000_000
        finally:
            tracemalloc.stop()
        assert scans.counts() == (1, 0, 0, 0)
