"""When a replica that is the source of an import has the writes of its primary."""

import pytest

from zkv.errors import AccessDeniedError, NotPossible, Unavailable
from zkv.moving.redis.replica_lag import Catching

pytestmark = pytest.mark.rule(62)

SOURCE = [("source", 1)]


def primary(offset, history="one"):
    return {"role": "master", "master_replid": history, "master_repl_offset": str(offset)}


def replica(offset, of="primary", link="up"):
    own = {"role": "slave", "slave_repl_offset": str(offset)}
    return primary(offset) | own | {"master_host": of, "master_port": "1", "master_link_status": link}


def catching(servers):
    def ask(address):
        if isinstance(found := servers[address[0]], Exception):
            raise found
        return found

    return Catching(ask)


@pytest.mark.parametrize(
    ("servers", "words"),
    [
        ({"source": replica(5, link="down"), "primary": primary(5)}, "primary:1 is down"),
        ({"source": replica(4), "primary": primary(5)}, "lacks writes"),
        ({"source": replica(5), "primary": primary(5, "other")}, "other data"),
        ({"source": replica(5), "primary": Unavailable("silent", advice="wait")}, "does not tell"),
        ({"source": replica(4, "middle"), "middle": replica(4), "primary": primary(5)}, "lacks writes"),
        ({"source": replica(5, "middle"), "middle": replica(5, link="down")}, "primary:1 is down"),
        ({"source": replica(5, "source")}, "is down"),
    ],
)
def test_a_replica_that_can_lack_writes_is_waited_for(servers, words):
    assert words in catching(servers | {"sound": primary(1)}).obstacle([("sound", 1), *SOURCE])


def test_the_wait_ends_although_the_primary_takes_further_writes():
    servers, seen = {}, []
    wait = catching(servers)
    for applied, written in ((1, 5), (1, 6), (3, 7), (5, 8)):
        servers |= {"source": replica(applied), "primary": primary(written)}
        seen.append((wait.obstacle(SOURCE) is None, wait.progress))
    assert seen == [(False, 0), (False, 0), (False, 1), (True, 1)]


def test_a_refused_login_at_the_primary_is_not_repeated():
    with pytest.raises(NotPossible, match="may not read INFO"):
        catching({"source": replica(5), "primary": AccessDeniedError("refused", advice="check")}).obstacle(SOURCE)
