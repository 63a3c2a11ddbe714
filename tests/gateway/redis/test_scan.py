"""SCAN, KEYS, RANDOMKEY and DBSIZE: what a pass returns, and how many metadata rows the commands read."""

from itertools import count, cycle
from random import Random

import pytest

from zkv.gateway.redis.model import key_scan_cursors
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.scan_places import Places
from zkv.gateway.redis.protocol import limits

TAGGED = [f"{{mail}}:{number}" for number in range(600)]
PLAIN = [f"page:{number}" for number in range(300)]
PAGE_MAX = 10 + limits.SCAN_EXTRA_KEYS
CLEAR = """
local at, gone, longest = '0', 0, 0
repeat
  local page = redis.call('SCAN', at, 'MATCH', ARGV[1])
  if page[2][1] then gone = gone + redis.call('UNLINK', unpack(page[2])) end
  at, longest = tonumber(page[1]), math.max(longest, #page[2])
until at == 0
return {gone, longest}
"""


def store(redis, names):
    assert redis("MSET", *[word for name in names for word in (name, "v")]) == b"OK"


def in_multi(redis, *commands):
    for words in [("MULTI",), *commands]:
        redis(*words)
    return redis("EXEC")


def pages(ask, *options, cursor=0, between=lambda page: None):
    """The replies of a pass. It calls `between` after each but the last."""
    found = []
    for _ in range(2_000):
        text, page = ask("SCAN", cursor, *options)
        found.append([name.decode() for name in page])
        if not (cursor := int(text)):
            return found
        assert cursor < 2**53
        between(found[-1])
    raise AssertionError("the pass does not end")


def joined(found):
    return sorted(name for page in found for name in page)


@pytest.fixture(params=["alone", "in MULTI"])
def ask(request, redis):
    return redis if request.param == "alone" else lambda *words: in_multi(redis, words)[0]


@pytest.fixture
def restart(rows):
    """Lets the gateway forget its cursors."""
    return lambda page=None: setattr(rows, "places", Places())


def test_a_pass_returns_each_key_once_and_reads_about_count_rows_for_a_reply(redis, ask, rows):
    store(redis, TAGGED + PLAIN)
    found = pages(ask)
    assert joined(found) == sorted(TAGGED + PLAIN)
    assert all(10 <= len(page) <= PAGE_MAX for page in found[:-1])
    assert rows.listed <= (PAGE_MAX + 2) * len(found)


def test_a_pass_that_alternates_between_gateways_reads_no_slot_again(redis, ask, rows):
    store(redis, TAGGED)
    gateways = cycle([Places(), Places()])
    found = pages(ask, between=lambda page: setattr(rows, "places", next(gateways)))
    assert joined(found) == sorted(TAGGED)
    assert rows.listed <= 6 * len(TAGGED)


def test_a_pass_that_deletes_its_keys_continues_after_each_restart(redis, ask, restart):
    store(redis, TAGGED)
    found = pages(ask, between=lambda page: (redis("DEL", *page), restart()))
    assert joined(found) == sorted(TAGGED)
    assert max(map(len, found)) <= PAGE_MAX


@pytest.mark.rule(44)
@pytest.mark.parametrize("keys", [600, 6_000])
def test_a_pass_ends_although_the_key_of_each_cursor_is_gone(redis, restart, keys):
    left = {f"{{mail}}:{number}" for number in range(keys)}
    store(redis, left)

    def delete_next(page):
        following = min(name for name in left if name > page[-1])
        left.remove(following)
        redis("DEL", following)
        restart()

    assert left <= {*joined(pages(redis, between=delete_next))}


def test_a_pass_ends_in_a_queue_that_moves_as_fast_as_it(redis, ask):
    jobs = (f"{{mail}}:{number:06}" for number in count())
    store(redis, [next(jobs) for _ in range(200)])

    def move(page):
        redis("DEL", *page)
        store(redis, [next(jobs) for _ in page])

    assert len(pages(ask, between=move)) < 40


@pytest.mark.parametrize(("lead", "gateways"), [(0, 1), (0, 2), (5, 1)])
def test_a_pass_ends_in_a_queue_whose_last_key_stays(redis, rows, monkeypatch, lead, gateways):
    """The queue moves as fast as the pass, or by `lead` keys faster."""
    if not lead:
        monkeypatch.setattr(key_scan_cursors, "_PASSED_PER_KEY", 20)
    jobs, places = (f"{{mail}}:{number:06}" for number in count()), cycle([Places() for _ in range(gateways)])
    queue, rows.places = [next(jobs) for _ in range(60)], next(places)
    store(redis, [*queue, "{mail}:wait"])

    def move(page):
        moved = len(page) + lead
        queue.extend(next(jobs) for _ in range(moved))
        store(redis, queue[-moved:])
        redis("DEL", *[queue.pop(0) for _ in range(moved)])
        rows.places = next(places)

    found = pages(redis, between=move)
    assert ("{mail}:wait" in found[-1], len(found) < 200) == (True, True)


@pytest.mark.parametrize("seed", range(4))
def test_a_pass_beside_changes_returns_the_keys_that_stay(redis, ask, restart, seed):
    rng = Random(seed)
    names = [f"{{{rng.choice('abc')}}}{rng.choice('xyz')}{number}" for number in range(300)] + PLAIN[:50]
    stay, prefix = {*names}, ["", "{", "{a}", "{b}y"][seed]
    store(redis, names)

    def change(page):
        gone = rng.sample(names, 10)
        stay.difference_update(gone)
        redis("DEL", *gone)
        store(redis, rng.sample(names, 5))
        if rng.random() < 0.5:
            restart()

    found = joined(pages(ask, "MATCH", prefix + "*", "COUNT", 3, between=change))
    assert {name for name in stay if name.startswith(prefix)} <= {*found}


def test_a_cursor_has_the_slot_as_release_0_3_0_reads_it(redis):
    store(redis, TAGGED + PLAIN)
    slot = r.slot_of(b"mail")
    rest = sorted(name for name in TAGGED + PLAIN if r.slot_of(name.encode()) >= slot)
    assert joined(pages(redis, cursor=slot)) == rest
    assert int(redis("SCAN", slot)[0]) % r.SLOTS == slot
    assert joined(pages(redis, cursor=2**64 - r.SLOTS + slot)) == rest


@pytest.mark.parametrize(
    ("pattern", "wanted", "rows_max"),
    [
        ("{mail}:59*", ["{mail}:59", *TAGGED[590:]], 11),
        ("{mail}:59?", TAGGED[590:], 11),
        ("\\{mail}:5[9]9", ["{mail}:599"], 111),
        ("page:77", ["page:77"], 1),
        ("{other}*", [], 0),
    ],
)
def test_a_pattern_with_one_slot_reads_only_its_prefix(redis, ask, rows, pattern, wanted, rows_max):
    store(redis, TAGGED + PLAIN)
    assert joined([[name.decode() for name in ask("KEYS", pattern)]]) == wanted
    assert joined(pages(ask, "MATCH", pattern, "COUNT", 200)) == wanted
    assert rows.listed <= 2 * rows_max


def test_a_prefix_passes_over_the_other_names_of_a_large_slot(redis, ask, rows):
    store(redis, [*TAGGED, "page:{mail}", "page:1"])
    assert joined(pages(ask, "MATCH", "page:*")) == ["page:1", "page:{mail}"]
    assert rows.listed <= 3 * PAGE_MAX


@pytest.mark.parametrize("pattern", ["*{mail}*", "{}*", "{mail*", "?{mail}*"])
def test_a_pattern_without_a_whole_first_hash_tag_has_all_slots(redis, pattern):
    names = {"*{mail}*": "{a}{mail}", "{}*": "{}{mail}", "{mail*": "{mails}", "?{mail}*": "{{mail}"}
    store(redis, [names[pattern]])
    assert joined(pages(redis, "MATCH", pattern)) == [names[pattern]]


def test_a_script_deletes_by_pattern_in_pages_and_reads_each_name_about_once(redis, rows):
    store(redis, TAGGED + PLAIN)
    gone, longest = redis("EVAL", CLEAR, 0, "*[02468]")
    assert (gone, longest <= PAGE_MAX) == (450, True)
    assert rows.listed <= 2 * len(TAGGED + PLAIN)
    assert rows.loads < 15


def test_a_transaction_scans_its_own_writes(redis):
    store(redis, TAGGED[:5] + PLAIN)
    writes = [("DEL", TAGGED[0]), ("SADD", "{mail}:set", 1), *[("SET", name, 1) for name in TAGGED[100:150]]]
    scans = [("SCAN", 0, "MATCH", "{mail}*"), ("SCAN", 0, "TYPE", "set", "COUNT", 1_000), ("FLUSHDB",), ("SCAN", 0)]
    first, sets, _, flushed = in_multi(redis, *writes, *scans)[-4:]
    assert (first[1], sets, flushed) == (
        [name.encode() for name in ["{mail}:1", *TAGGED[100:108]]],
        [b"0", [b"{mail}:set"]],
        [b"0", []],
    )


def test_a_transaction_with_many_patterns_gets_all_names(redis):
    store(redis, PLAIN)
    wanted = [[name.encode()] for name in PLAIN[:40]]
    assert in_multi(redis, *[("KEYS", name) for name in PLAIN[:40]]) == wanted
    assert [page for _, page in in_multi(redis, *[("SCAN", 0, "MATCH", name) for name in PLAIN[:40]])] == wanted


def test_randomkey_reads_a_sample_and_reaches_all_parts_of_a_large_slot(redis, ask, rows):
    store(redis, TAGGED)
    places = {sorted(TAGGED).index(ask("RANDOMKEY").decode()) // 100 for _ in range(24)}
    assert places == {*range(6)}
    assert rows.listed <= 24 * 3 * limits.SAMPLED_KEYS


def test_randomkey_in_a_transaction_knows_its_writes(redis):
    store(redis, ["old"])
    replies = in_multi(redis, ("RANDOMKEY",), ("DEL", "old"), ("RANDOMKEY",), ("SET", "new", 1), ("RANDOMKEY",))
    assert replies[::2] == [b"old", None, b"new"]


def test_dbsize_in_a_transaction_lists_no_large_database(redis, rows, monkeypatch):
    monkeypatch.setattr(limits, "COUNTED_ROWS_MAX", 100)
    store(redis, PLAIN)
    redis.session.executor.recent.clear()
    writes = ("SET", PLAIN[0], 1), ("SET", "new", 1), ("SET", "newer", 1), ("DEL", PLAIN[1], "absent")
    replies = in_multi(redis, ("DBSIZE",), *writes, ("DBSIZE",))
    assert (replies[0], replies[-1], rows.listed) == (300, 301, 0)


@pytest.mark.parametrize("command", ["TYPE", "EXISTS", "TTL"])
def test_a_question_about_a_large_key_reads_only_its_head_row(redis, remote, rows, command):
    redis("RPUSH", "list", *["x" * 100] * 300)
    redis("SETRANGE", "string", 2_000_000, "x")
    loads, read_bytes = rows.loads, rows.large.read_bytes
    replies = [remote(command, key) for key in ("list", "string")]
    assert replies == {"TYPE": [b"list", b"string"], "EXISTS": [1, 1], "TTL": [-1, -1]}[command]
    assert (rows.loads, rows.large.read_bytes) == (loads + 2, read_bytes)
