"""Which commits a gateway knows to be before one of its replies."""

from zkv.documents.store.changes.own_commits import OwnCommits


def test_only_commits_that_the_gateway_has_acknowledged_before_the_reply_count():
    own, acknowledged, in_progress, reply = OwnCommits(), 33, 65, 89
    own.is_wanted = True
    for time in (acknowledged, reply, in_progress, reply):
        own.add([time])
    assert own.before(reply) == own.before(reply + 1) == {acknowledged}
    assert own.before(reply + 32) == set()
