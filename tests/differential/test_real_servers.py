"""Two gateways of a real cluster answer random programs as real servers do."""

from collections import Counter
from contextlib import closing

import pytest

from tests.differential import date_texts, read_documents, real_servers
from tests.differential.mongo_servers import Client, OnPorts
from tests.differential.run import differences

pytestmark = [pytest.mark.release, pytest.mark.cluster]


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize(
    ("protocol", "program", "count"),
    [
        ("redis", "redis-server", 5_000),
        ("lua", "redis-server", 5_000),
        ("events", "mongod", 600),
        ("mongodb", "mongod", 1_500),
        ("collations", "mongod", 20_000),
    ],
)
def test_random_programs_show_only_named_differences(protocol: str, program: str, count: int) -> None:
    if real_servers.find(program) is None:
        pytest.skip(real_servers.missing(program))
    counts: Counter[str] = Counter()
    found = list(differences(protocol, count, counts))
    assert not found, "\n".join(found)
    assert counts["commands"] >= count


def test_no_query_reads_many_more_documents_than_mongodb() -> None:
    if real_servers.find("mongod") is None:
        pytest.skip(real_servers.missing("mongod"))
    found = list(read_documents.differences(300, Counter()))
    assert not found, "\n".join(found)


def test_a_date_as_text_is_read_as_by_mongodb_or_refused() -> None:
    if real_servers.find("mongod") is None:
        pytest.skip(real_servers.missing("mongod"))
    with real_servers.mongod() as port, closing(OnPorts(port).link()) as link:
        outcomes, found = date_texts.compare(Client(link, "test"), list(date_texts.samples(seed=1, count=30_000)))
    assert not found, "\n".join(found)
    assert outcomes["date"] > 5 * outcomes["refused"]
