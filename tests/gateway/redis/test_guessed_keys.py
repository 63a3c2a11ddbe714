"""A script that uses keys which it has not declared runs again only if one of them exists."""

import pytest

from zkv.gateway.redis.model.rows import metadata_key

REMOVE = (
    "redis.log(redis.LOG_WARNING, 'run') if redis.call('GET', 'lock') then return 0 end return redis.call('DEL', 'job')"
)


@pytest.mark.interpreted
@pytest.mark.parametrize(("keys", "removed", "runs"), [(["job"], 1, 1), (["job", "lock"], 0, 2)])
def test_runs_of_a_script(redis, remote, monkeypatch, keys, removed, runs):
    logged = []
    monkeypatch.setattr("zkv.gateway.client_log.warn", lambda *words: logged.append(words))
    for key in keys:
        remote("SET", key, 1)
    assert (redis("EVAL", REMOVE, 1, "job"), len(logged), remote("EXISTS", "job")) == (removed, runs, 1 - removed)


def test_commit_requires_that_the_key_is_still_absent(redis, remote, rows):
    remote("SET", "job", 1)
    commit, versions = rows.commit, {}

    def noted(required, *rest):
        versions.update({address.key: version for address, version in required.items()})
        return commit(required, *rest)

    rows.commit = noted
    assert (redis("EVAL", REMOVE, 1, "job"), versions[metadata_key(b"lock")]) == (1, 0)
