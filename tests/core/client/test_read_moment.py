"""Which replies show the moment of a transaction, by their stamps (rule 88)."""

from random import Random

import pytest

from zkv.core.client.transactions.read_moment import ReadMoment, Replies
from zkv.core.shard.key_layout import pack_row
from zkv.core.shard.stamped_reads import ReadStamp

Reply = tuple[list[int], ReadStamp | None]  # the versions of its rows, or 0 for an absent one


def replies_of(*found: Reply) -> Replies:
    replies = Replies()
    for versions, stamp in found:
        replies.add_rows([pack_row(version, b"") if version else None for version in versions], stamp)
    return replies


@pytest.mark.rule(88)
@pytest.mark.parametrize(
    ("reply", "is_shown"),
    [
        (([3, 10], ReadStamp(1, 300, 0)), True),
        (([3, 11], ReadStamp(1, 300, 0)), False),
        (([256, 3], ReadStamp(1, 300, 0)), False),
        (([3, 0], ReadStamp(1, 300, 10)), True),
        (([3, 0], ReadStamp(1, 300, 11)), False),
        (([3], ReadStamp(1, 300, 11)), True),
        (([3], ReadStamp(2, 10, 0)), False),
        (([0], ReadStamp(2, 0, 0)), False),
        (([3], None), False),
    ],
)
def test_reply_must_be_unchanged_since_the_first_one(reply: Reply, is_shown: bool) -> None:
    first, moment = ([5], ReadStamp(1, 10, 0)), ReadMoment()
    moment.move_to(replies_of(first))
    assert moment.is_shown_by(replies_of(reply)) == is_shown
    assert replies_of(first, reply).are_of_one_moment == replies_of(reply, first).are_of_one_moment == is_shown
    assert replies_of(reply).are_of_one_moment


def test_moment_past_replies_has_the_highest_version_of_each_shard() -> None:
    moment = ReadMoment()
    moment.move_past(replies_of(([1], ReadStamp(1, 20, 0)), ([1], ReadStamp(1, 10, 0)), ([1], ReadStamp(2, 5, 0))))
    assert moment.is_shown_by(replies_of(([20], ReadStamp(1, 30, 0)), ([5], ReadStamp(2, 30, 0))))
    assert not moment.is_shown_by(replies_of(([6], ReadStamp(2, 30, 0))))


@pytest.mark.rule(88)
@pytest.mark.parametrize("seed", range(3))
def test_accepted_replies_match_one_state_of_the_shard(seed: int) -> None:
    rng, states, deleted_at, accepted = Random(seed), [[0] * 4], [0] * 4, 0

    def write_and_read(key: int) -> Reply:
        for written in rng.sample(range(4), rng.randrange(3)):
            version, state = len(states), states[-1].copy()
            state[written], deleted_at[written] = rng.choice([(version, deleted_at[written]), (0, version)])
            states.append(state)
        return [states[-1][key]], ReadStamp(1, len(states) - 1, deleted_at[key])

    for _ in range(300):
        began, moment = len(states) - 1, ReadMoment()
        found = [write_and_read(key) for key in range(3)]
        if (first := replies_of(*found[:2])).are_of_one_moment:
            moment.move_to(first)
            if moment.is_shown_by(replies_of(found[2])):
                accepted += 1
                assert [versions[0] for versions, _ in found] in [state[:3] for state in states[began:]]
    assert accepted > 50
