"""Two gateways in memory, with tiny pages and caches, answer random programs as the real servers did.

A line of `random/*.txt` has a seed and a checksum of each reply. `--rewrite` records them again.
`python -m tests.differential.run` shows the replies of a seed that fails here.
"""

import zlib
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.differential import (
    geo_programs,
    kind_programs,
    lua_tester,
    mongo_programs,
    mongo_servers,
    mongo_tester,
    real_servers,
    redis_servers,
    redis_tester,
    word_pairs,
)
from tests.differential.small_limits import small_limits

FOLDER = Path(__file__).parent / "random"
REDIS_SEEDS = range(12)
LUA_SEEDS = range(8)
MONGODB_SEEDS = range(10)
GEOMETRY_SEEDS = range(1, 4)
KIND_SEEDS = range(1, 4)
WORD_SEEDS = range(2, 9)


def checksum(reply: str) -> str:
    return f"{zlib.crc32(reply.encode()) & 0xFFFF:04x}"


def write(name: str, seeds: range, replies: Callable[[int], list[str]]) -> None:
    (FOLDER / name).write_text("".join(f"{seed} {' '.join(map(checksum, replies(seed)))}\n" for seed in seeds))


def recorded(name: str, seed: int) -> list[str]:
    lines = map(str.split, (FOLDER / name).read_text().splitlines())
    return next(checksums for first, *checksums in lines if first == str(seed))


def results(server: mongo_servers.Server, seed: int) -> list[str]:
    return [answer.result for answer in mongo_tester.answers(server, mongo_programs.program(seed))]


def test_redis_programs_have_the_recorded_replies(rewrite: bool) -> None:
    if rewrite:
        with real_servers.redis_server() as port:
            write("redis.txt", REDIS_SEEDS, lambda seed: redis_tester.transcript(redis_servers.OnPorts(port), seed))
    with small_limits(), redis_servers.in_memory(2) as own:
        for seed in REDIS_SEEDS:
            pairs = zip(redis_tester.transcript(own, seed), recorded("redis.txt", seed), strict=True)
            assert [got[:200] for got, wanted in pairs if checksum(got) != wanted] == [], f"seed {seed}"


def test_calls_of_lua_libraries_have_the_recorded_results(rewrite: bool) -> None:
    pytest.importorskip("lupa")
    if rewrite:
        with real_servers.redis_server() as port:
            write("lua.txt", LUA_SEEDS, lambda seed: lua_tester.transcript(redis_servers.OnPorts(port), seed))
    with redis_servers.in_memory(2) as own:
        for seed in LUA_SEEDS:
            calls = zip(
                lua_tester.calls(seed), lua_tester.transcript(own, seed), recorded("lua.txt", seed), strict=True
            )
            assert [(call, got) for call, got, wanted in calls if checksum(got) != wanted] == [], f"seed {seed}"


@pytest.mark.slow
def test_mongodb_programs_have_the_recorded_answers(rewrite: bool) -> None:
    if rewrite:
        with real_servers.mongod() as port:
            write("mongodb.txt", MONGODB_SEEDS, lambda seed: results(mongo_servers.OnPorts(port), seed))
    with small_limits(), mongo_servers.in_memory(2) as own:
        for seed in MONGODB_SEEDS:
            given = mongo_programs.program(seed)
            answers = mongo_tester.answers(own, given)
            for operation, got, wanted in zip(
                [{}, *given.operations], answers, recorded("mongodb.txt", seed), strict=True
            ):
                is_named = mongo_tester.named_failure(operation, got, has_real_failed=wanted == checksum("error"))
                assert checksum(got.result) == wanted or is_named, f"seed {seed}: {operation}: {got}"


@pytest.mark.slow
def test_programs_with_shapes_have_the_recorded_answers(rewrite: bool) -> None:
    pytest.importorskip("s2geometry")

    def answers(server: mongo_servers.Server, seed: int) -> list[str]:
        return [answer.result for answer in mongo_tester.answers(server, geo_programs.program(seed))]

    if rewrite:
        with real_servers.mongod() as port:
            write("geometry.txt", GEOMETRY_SEEDS, lambda seed: answers(mongo_servers.OnPorts(port), seed))
    with small_limits(), mongo_servers.in_memory(2) as own:
        for seed in GEOMETRY_SEEDS:
            operations = [{}, *geo_programs.program(seed).operations]
            for operation, got, wanted in zip(
                operations, answers(own, seed), recorded("geometry.txt", seed), strict=True
            ):
                assert checksum(got) == wanted, f"seed {seed}: {operation}: {got}"


@pytest.mark.slow
def test_programs_with_text_wildcards_and_caps_have_the_recorded_answers(rewrite: bool) -> None:
    if rewrite:
        with real_servers.mongod() as port:
            write("kinds.txt", KIND_SEEDS, lambda seed: kind_programs.answers(mongo_servers.OnPorts(port), seed))
    with small_limits(), mongo_servers.in_memory(2) as own:
        for seed in KIND_SEEDS:
            answers = kind_programs.answers(own, seed)
            assert answers.count("error") < len(answers) / 10
            for command, got, wanted in zip(
                kind_programs.program(seed), answers, recorded("kinds.txt", seed), strict=True
            ):
                assert checksum(got) == wanted, f"seed {seed}: {command}: {got}"


@pytest.mark.slow
def test_pairs_of_words_have_the_recorded_order(rewrite: bool) -> None:
    def answers(server: mongo_servers.Server, seed: int) -> list[str]:
        return list(map(str, word_pairs.answers(server, seed)))

    if rewrite:
        with real_servers.mongod() as port:
            write("words.txt", WORD_SEEDS, lambda seed: answers(mongo_servers.OnPorts(port), seed))
    with mongo_servers.in_memory(2) as own:
        for seed in WORD_SEEDS:
            assert list(map(checksum, answers(own, seed))) == recorded("words.txt", seed), f"seed {seed}"
