"""Output and exit codes of the commands on a real cluster."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.core.shardmap.partitioner import hash_slot
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

Result = tuple[int, str, str]  # exit code, stdout, stderr
Zkv = Callable[..., Result]


@pytest.fixture
def zkv_command(
    zkv_cluster: Cluster, capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch
) -> Zkv:
    """Return a function that runs one command line."""
    monkeypatch.setenv("ZKV_ADDRESS", zkv_cluster.address)

    def command(*words: str) -> Result:
        code = run(list(words))
        output = capfdbinary.readouterr()
        return code, output.out.decode(), output.err.decode()

    return command


def test_put_get_delete_round_trip(zkv_command: Zkv) -> None:
    code, version, _ = zkv_command("put", "city", "Zürich")
    assert (code, int(version) > 0) == (0, True)
    assert zkv_command("get", "city") == (0, "Zürich\n", "")
    assert zkv_command("delete", "city") == (0, "", "")
    assert zkv_command("get", "city") == (3, "", "zkv: no such key: city\n")
    assert zkv_command("delete", "city") == (3, "", "zkv: no such key: city\n")


def test_get_json_has_version_and_node(zkv_command: Zkv) -> None:
    _, put, _ = zkv_command("put", "json", '{"a": 1}', "--json")
    code, got, _ = zkv_command("get", "json", "--json")
    row = json.loads(got)
    assert code == 0
    assert (row["key"], row["value"], row["version"]) == ("json", '{"a": 1}', json.loads(put)["version"])
    assert row["node"] in ("node1", "node2", "node3")


def test_two_dashes_allow_values_with_dash(zkv_command: Zkv) -> None:
    assert zkv_command("put", "--", "balance", "-5")[0] == 0
    assert zkv_command("mput", "--", "low", "-1", "-high", "7")[0] == 0
    assert zkv_command("mget", "--", "balance", "low", "-high")[1] == "balance\t-5\nlow\t-1\n-high\t7\n"


def test_failed_condition_exits_with_1(zkv_command: Zkv) -> None:
    _, version, _ = zkv_command("put", "once", "a", "--if-absent")
    code, out, err = zkv_command("put", "once", "b", "--if-absent")
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert "nothing was written" in err
    assert zkv_command("put", "once", "b", "--if-version", version.strip())[0] == 0
    assert zkv_command("put", "once", "c", "--if-version", version.strip())[0] == 1
    assert zkv_command("get", "once")[1] == "b\n"


def test_binary_value_survives_file_round_trip(zkv_command: Zkv, tmp_path: Path) -> None:
    (tmp_path / "blob").write_bytes(bytes(range(256)))
    assert zkv_command("put", "blob", "--file", str(tmp_path / "blob"))[0] == 0
    assert json.loads(zkv_command("get", "blob", "--json")[1])["value_base64"].startswith("AAECAwQF")
    assert zkv_command("get", "blob", "--file", str(tmp_path / "copy")) == (0, "", "")
    assert (tmp_path / "copy").read_bytes() == bytes(range(256))
    zkv_command("put", "plain", "text")
    assert zkv_command("get", "plain", "--file", "-") == (0, "text", "")


def test_get_missing_key_keeps_existing_file(zkv_command: Zkv, tmp_path: Path) -> None:
    (tmp_path / "old").write_text("kept")
    assert zkv_command("get", "never put", "--file", str(tmp_path / "old"))[0] == 3
    assert (tmp_path / "old").read_text() == "kept"
    code, out, err = zkv_command("get", "never put", "--json", "--file", "-")
    assert (code, out, err.count("\n")) == (2, "", 1)


def test_oversized_file_is_rejected_without_reading_all(zkv_command: Zkv, tmp_path: Path) -> None:
    with (tmp_path / "disk.img").open("wb") as image:
        image.truncate(1 << 40)
    code, _, err = zkv_command("put", "image", "--file", str(tmp_path / "disk.img"))
    assert (code, err.count("\n"), "the maximum is 536870912" in err) == (1, 1, True)


def test_incr_adds_to_integer_and_rejects_text(zkv_command: Zkv) -> None:
    assert [zkv_command("incr", "visits", *words)[1] for words in ([], ["--by", "10"], ["--by", "-4"])] == [
        "1\n",
        "11\n",
        "7\n",
    ]
    zkv_command("put", "word", "seven")
    code, _, err = zkv_command("incr", "word")
    assert (code, "is not a decimal integer" in err) == (1, True)


def test_mput_and_mget_handle_several_keys(zkv_command: Zkv) -> None:
    assert zkv_command("mput", "m:1", "one", "m:2", "two\nlines") == (0, "2\n", "")
    assert zkv_command("mget", "m:2", "m:1") == (0, "m:2\ttwo\x10nlines\nm:1\tone\n", "")
    assert zkv_command("mget", "m:1", "m:9") == (3, "m:1\tone\n", "zkv: no such key: m:9\n")
    rows = json.loads(zkv_command("mget", "m:1", "m:9", "--json")[1])
    assert rows == [{"key": "m:1", "value": "one"}, {"key": "m:9", "value": None}]


def test_scan_versions_prints_version_of_each_row(zkv_command: Zkv) -> None:
    zkv_command("mput", "v:1", "one", "v:2", "a\tb")
    one, two = (json.loads(zkv_command("get", key, "--json")[1])["version"] for key in ("v:1", "v:2"))
    code, text, _ = zkv_command("scan", "--prefix", "v:", "--versions", "--page-size", "1")
    assert (code, sorted(text.splitlines())) == (0, [f"v:1\t{one}\tone", f"v:2\t{two}\ta\tb"])
    rows = [json.loads(line) for line in zkv_command("scan", "--prefix", "v:1", "--versions", "--json")[1].splitlines()]
    assert rows == [{"key": "v:1", "value": "one", "version": one}]


def test_delete_handles_several_keys(zkv_command: Zkv) -> None:
    zkv_command("mput", "d:1", "one", "d:2", "two", "d:3", "three")
    assert zkv_command("delete", "d:1", "d:2") == (0, "", "")
    assert zkv_command("delete", "d:1", "d:3") == (3, "", "zkv: no such key: d:1\n")
    code, rows, _ = zkv_command("delete", "d:1", "d:2", "--json")
    assert (code, json.loads(rows)) == (3, [{"key": "d:1", "deleted": False}, {"key": "d:2", "deleted": False}])
    assert zkv_command("mget", "d:1", "d:2", "d:3")[1] == ""
    assert zkv_command("delete", "d:1", "d:2", "--if-version", "1")[0] == 2


def test_delete_by_prefix_asks_and_prints_count(zkv_command: Zkv) -> None:
    zkv_command("mput", "p:1", "one", "p:2", "two", "q:1", "three")
    code, _, err = zkv_command("delete", "--prefix", "p:")
    assert (code, "--yes deletes the keys" in err) == (2, True)
    assert zkv_command("delete", "--prefix", "p:", "--yes") == (0, "2\n", "")
    assert zkv_command("delete", "--prefix", "p:", "--yes", "--json") == (0, '{"deleted": 0}\n', "")
    assert zkv_command("get", "q:1")[1] == "three\n"
    for words in ([], ["q:1", "--prefix", "q:"], ["--prefix", "", "--yes"]):
        code, _, err = zkv_command("delete", *words)
        assert (code, "nothing was written" in err) == (2, True)


def test_delete_before_commit_reports_null(zkv_command: Zkv) -> None:
    for keys in (["u:1"], ["u:1", "u:2"]):
        zkv_command("mput", "u:1", "one", "u:2", "two")
        code, shown, err = zkv_command("delete", *keys, "--w", "1", "--json")
        rows = json.loads(shown)
        deleted = [row["deleted"] for row in (rows if len(keys) > 1 else [rows])]
        assert (code, err) == (0, "")
        assert set(deleted) <= {None, True}, "the commit can be faster than the reply"
        assert zkv_command("mget", *keys)[1] == ""


def test_range_table_scan_returns_key_order(zkv_command: Zkv) -> None:
    assert zkv_command("table", "create", "letters", "--partitioner", "range", "--split", "h", "--split", "q")[0] == 0
    zkv_command("mput", *[word for letter in "zqamhb" for word in (letter, letter.upper())], "--table", "letters")
    scan = lambda *words: zkv_command("scan", "--table", "letters", *words)[1].split()[::2]  # noqa: E731
    assert scan() == ["a", "b", "h", "m", "q", "z"]
    assert scan("--reverse", "--limit", "2") == ["z", "q"]
    assert scan("--start", "b", "--end", "q") == ["b", "h", "m"]
    assert zkv_command("table", "drop", "letters", "--yes")[0] == 0
    assert zkv_command("scan", "--table", "letters")[0] == 1


def test_range_table_split_and_merge_keep_rows(zkv_command: Zkv) -> None:
    assert zkv_command("table", "create", "words", "--partitioner", "range")[0] == 0
    words = ("ant", "bee", "cow", "dog", "eel")
    zkv_command("mput", *[part for word in words for part in (word, word.upper())], "--table", "words")
    code, output, _ = zkv_command("table", "split", "words", "--at", "cow", "--json")
    row = json.loads(output)
    assert (code, row["table"], row["at"], row["left"] < row["right"]) == (0, "words", "cow", True)
    output = f"shard {row['left']} ends and shard {row['right']} starts at 'cow'\n"
    assert zkv_command("table", "split", "words", "--at", "cow") == (0, output, "")
    assert zkv_command("scan", "--table", "words")[1].split()[::2] == list(words)
    assert zkv_command("scan", "--table", "words", "--reverse")[1].split()[::2] == list(reversed(words))
    assert zkv_command("get", "eel", "--table", "words")[1] == "EEL\n"
    explained = zkv_command("explain", "shard", str(row["right"]))[1]
    assert "it splits above 67108864 bytes" in explained
    assert "has no slots" in zkv_command("table", "split", "words", "--slot", "5")[2]
    assert "there is no table 'nothing'" in zkv_command("table", "split", "nothing", "--at", "cow")[2]
    merged = zkv_command("table", "merge", "words", "--at", "cow", "--json")
    assert (merged[0], json.loads(merged[1])) == (0, {"table": "words", "at": "cow", "shard": row["left"]})
    output = f"shard {row['left']} has the keys on both sides of 'cow'\n"
    assert zkv_command("table", "merge", "words", "--at", "cow") == (0, output, "")
    assert zkv_command("scan", "--table", "words")[1].split()[::2] == list(words)
    assert zkv_command("table", "drop", "words", "--yes")[0] == 0


def test_hash_table_splits_and_merges_at_a_slot(zkv_command: Zkv) -> None:
    zkv_command("table", "create", "pets", "--shards", "2")
    zkv_command("put", "cow", "moo", "--table", "pets")
    slot = json.loads(zkv_command("locate", "cow", "--table", "pets", "--json")[1])["hash"]
    row = json.loads(zkv_command("table", "split", "pets", "--at", "cow", "--json")[1])
    located = json.loads(zkv_command("locate", "cow", "--table", "pets", "--json")[1])
    assert (row["at"], row["right"], located["range"].split("-")[0]) == (slot, located["shard"], f"slots {slot}")
    assert "it splits above 1073741824 bytes" in zkv_command("explain", "shard", str(row["right"]))[1]
    output = f"shard {row['left']} has the keys on both sides of slot {slot}\n"
    assert zkv_command("table", "merge", "pets", "--slot", str(slot)) == (0, output, "")
    assert zkv_command("get", "cow", "--table", "pets")[1] == "moo\n"
    refused = zkv_command("table", "merge", "pets", "--slot", "32768")
    assert (refused[0], "keeps the borders that it was created with" in refused[2]) == (1, True)
    assert zkv_command("table", "drop", "pets", "--yes")[0] == 0


def test_table_with_delimiter_keeps_group_in_one_shard(zkv_command: Zkv) -> None:
    words = ("table", "create", "shop", "--delimiter", "/")
    assert "a delimiter needs a range table" in zkv_command(*words)[2]
    assert zkv_command(*words, "--partitioner", "range") == (0, "", "")
    refused = zkv_command("table", "split", "shop", "--at", "user7/cart")
    assert (refused[0], "split at 'user7/' instead" in refused[2]) == (1, True)
    assert zkv_command("table", "split", "shop", "--at", "user7/")[0] == 0
    assert json.loads(zkv_command("table", "show", "shop", "--json")[1])["delimiter"] == "/"
    assert "delimiter" in zkv_command("tables")[1]
    explained = zkv_command("explain", "key", "user7/cart", "--table", "shop")[1]
    assert "keys that are equal up to the first '/' are a group" in explained
    assert zkv_command("table", "drop", "shop", "--yes")[0] == 0


def test_table_create_show_drop(zkv_command: Zkv) -> None:
    assert zkv_command("table", "create", "pairs", "--replicas", "2", "--shards", "4") == (0, "", "")
    assert zkv_command("table", "create", "pairs", "--replicas", "3")[0] == 1
    assert zkv_command("table", "create", "pairs", "--replicas", "3", "--if-not-exists") == (0, "", "")
    shown = json.loads(zkv_command("table", "show", "pairs", "--json")[1])
    assert (shown["partitioner"], shown["replicas"], len(shown["shards"])) == ("hash", 2, 4)
    assert {len(shard["replicas"]) for shard in shown["shards"]} == {2}
    assert "pairs" in zkv_command("tables")[1]
    assert zkv_command("table", "drop", "pairs", "--yes")[0] == 0
    code, _, err = zkv_command("table", "show", "pairs")
    assert (code, err.startswith("zkv: there is no table 'pairs'")) == (1, True)


def test_status_nodes_and_shards_show_cluster(zkv_command: Zkv, zkv_cluster: Cluster) -> None:
    nodes = json.loads(zkv_command("nodes", "--json")[1])["nodes"]
    assert [(node["id"], node["state"], node["address"]) for node in nodes] == [
        (name, "up", zkv_cluster.address_of(name)) for name in ("node1", "node2", "node3")
    ]
    shards = json.loads(zkv_command("shards", "--table", "default", "--json")[1])
    assert all(set(shard["replicas"]) == {"node1", "node2", "node3"} for shard in shards)
    assert all(shard["leader"] in shard["replicas"] and shard["live"] == 3 for shard in shards)
    status = json.loads(zkv_command("status", "--json")[1])
    assert (status["nodes_up"], status["shards_below_replicas"], status["silent"]) == (3, [], [])
    screen = zkv_command("status")[1]
    assert "nodes        3 up, 0 down" in screen
    assert "0 without a leader, 0 under-replicated" in screen


def test_locate_shows_leader_of_key(zkv_command: Zkv, zkv_cluster: Cluster) -> None:
    def shows_leader() -> bool:
        leader = zkv_cluster.leader_of("greeting")
        found = json.loads(zkv_command("locate", "greeting", "--json")[1])
        assert found["hash"] == hash_slot(b"greeting")
        assert sorted(found["replicas"]) == ["node1", "node2", "node3"]
        is_shown = f"leader      {leader}" in zkv_command("locate", "greeting")[1]
        return is_shown and found["leader"] == leader and any(leader in reason for reason in found["why"])

    wait_until(shows_leader, "both forms show the leader, between two transfers")


def test_locate_accepts_key_with_invalid_utf8(zkv_command: Zkv) -> None:
    """Python decodes the byte 0xff of an argument as a lone surrogate."""
    code, shown, _ = zkv_command("locate", "\udcff")
    assert (code, shown.splitlines()[0]) == (0, "key         \\xff")
    assert json.loads(zkv_command("locate", "\udcff", "--json")[1])["key_base64"] == "/w=="


def test_ring_shows_share_of_each_node(zkv_command: Zkv) -> None:
    rows = json.loads(zkv_command("ring", "--json")[1])
    assert [row["node"] for row in rows] == ["node1", "node2", "node3"]
    assert abs(sum(row["share_percent"] for row in rows) - 100) < 0.1
    assert {row["points"] for row in rows} == {2_048}
    assert zkv_command("ring")[1].count("█") > 60


def test_map_watch_prints_broadcast_changes(zkv_cluster: Cluster) -> None:
    words = [sys.executable, "-m", "zkv", "map", "watch", "--for", "20", "--json"]
    with subprocess.Popen([*words, "--address", zkv_cluster.address], stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout is not None
        broadcast = json.loads(watching.stdout.readline())  # the first beacon shows that the subscription works
        assert broadcast["kind"] == "beacon"
        with zkv_cluster.client() as client:
            client.create_table("watched")
        while "watched" not in [table[1] for table in broadcast.get("tables", [])]:
            broadcast = json.loads(watching.stdout.readline())
        watching.kill()


def test_every_process_address_is_accepted(zkv_command: Zkv, zkv_cluster: Cluster) -> None:
    zkv_command("put", "anywhere", "yes")
    for name in zkv_cluster.names:
        assert zkv_command("get", "anywhere", "--address", zkv_cluster.address_of(name)) == (0, "yes\n", "")
    addresses = f"127.0.0.1:1,{zkv_cluster.address_of('node2')}"
    assert zkv_command("get", "anywhere", "--address", addresses)[1] == "yes\n"


def test_oversized_key_is_rejected_by_client(zkv_command: Zkv) -> None:
    code, _, err = zkv_command("put", "k" * 4097, "v")
    assert (code, err) == (
        1,
        "zkv: the key has 4097 bytes; the maximum is 4096; nothing was written; send less at once\n",
    )


def test_closed_pipe_prints_no_traceback(zkv_command: Zkv, zkv_cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "rows").write_text("".join(f"early:{number}\t{'x' * 100}\n" for number in range(3000)))
    zkv_command("import", str(tmp_path / "rows"))
    shell = f"{sys.executable} -m zkv export --address {zkv_cluster.address} | head -n 1"
    ended = subprocess.run(["bash", "-c", shell], capture_output=True, text=True, check=False)
    assert (ended.stdout.count("\n"), ended.stderr) == (1, "")


def test_get_shows_remaining_time(zkv_command: Zkv) -> None:
    assert zkv_command("put", "session", "1", "--ttl", "10m")[0] == 0
    assert 0 < json.loads(zkv_command("get", "session", "--json")[1])["ttl_s"] <= 600


def test_write_and_read_levels_are_accepted(zkv_command: Zkv) -> None:
    code, version, err = zkv_command("put", "weak", "1", "--w", "1")
    assert (code, version.strip().isdecimal(), err) == (
        0,
        True,
        "",
    )  # 0: the write was acknowledged before it had a version
    assert zkv_command("put", "strong", "1", "--w", "all")[0] == 0

    def reads() -> bool:
        code, got, _ = zkv_command("get", "strong", "--r", "any", "--json")
        return code == 0 and "stale_ms" in json.loads(got)

    wait_until(reads, "the replica has applied the write")
    assert zkv_command("put", "weak", "1", "--w", "most")[0] == 2


def test_keys_and_status_work_without_coordinator(zkv_command: Zkv, zkv_cluster: Cluster) -> None:
    zkv_cluster.kill("coordinator")
    node = ["--address", zkv_cluster.address_of("node1")]
    try:
        assert zkv_command("put", "orphan", "fine", *node)[0] == 0
        assert zkv_command("get", "orphan", *node) == (0, "fine\n", "")
        code, screen, _ = zkv_command("status", *node)
        assert (code, "no coordinator answers" in screen, "3 up, 0 down" in screen) == (0, True, True)
        code, out, err = zkv_command("operators", *node)
        assert (code, out, err.startswith("zkv: the running operators are unknown")) == (4, "", True)
        for question in (["node", "node1"], ["shard", "1"], ["key", "orphan"]):
            assert "the running operators are unknown" in zkv_command("explain", *question, *node)[1]
        assert zkv_command("table", "create", "orphans", "--timeout", "0.5", *node)[0] == 4
    finally:
        zkv_cluster.start("coordinator")
