"""The atomic batches of one turn share groups, and none is ever cut."""

from random import Random

from zkv import limits
from zkv.core.client.attempts import SubRequest
from zkv.core.client.request import WRITE, AtomicRequest, KeyRequest
from zkv.core.client.sending.shard_queue import ShardQueue
from zkv.core.client.write_sessions import ClientSession, client_id
from zkv.core.raft.messages import Membership
from zkv.core.shard.atomic_batch import ReleaseLocks
from zkv.core.shard.commands import MAJORITY, Put
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.transactions.records import CommitShard, Participant
from zkv.ids import ShardId, TableId

SHARD = ShardDescriptor(ShardId(1), TableId(1), b"", b"", 1, Membership(1, ()))
PREPARES = CommitShard(TableId(1), b"a", 1, 1)
COMMITS = (Participant(TableId(1), b"k", b"l"),)


def session() -> ClientSession:
    return ClientSession(client_id(1, Random(1)))


def write(count: int, kind: type[KeyRequest[None]] = AtomicRequest) -> SubRequest:
    items = tuple(Put(b"k%d" % number, b"v") for number in range(count))
    request = kind(WRITE, "default", MAJORITY, items, lambda results, reply: None, 100, single=False)
    request.deadline_ms = 1_000
    return SubRequest(request, items, 100)


def queue_of(*parts: SubRequest) -> ShardQueue:
    queue = ShardQueue(SHARD)
    for part in parts:
        queue.add(part)
    return queue


def test_batches_share_a_group_and_plain_writes_do_not_join_them() -> None:
    plain, batches = write(1, KeyRequest), [write(2), write(3), write(1)]
    last = write(1, KeyRequest)
    assert queue_of(plain, *batches, last).cut_new_writes(session(), 0) == [[plain], batches, [last]]
    assert [part.first for part in batches] == [2, 4, 7]


def test_batch_waits_until_the_window_has_room_for_all_of_it() -> None:
    numbers = session()
    numbers.allot(limits.WINDOW_SEQUENCES - 5)
    batches = [write(3), write(3)]
    queue = queue_of(*batches)
    assert queue.cut_new_writes(numbers, 0) == [batches[:1]]
    assert queue.waiting() == batches[1:]
    assert len(batches[1].items) == 3


def test_steps_of_transactions_share_a_group_only_with_the_same_step() -> None:
    numbers = session()
    parts = [write(1) for _ in range(7)]
    for part in parts:
        part.sequences = numbers.allot(1)
        part.first = part.sequences.first
    for part in parts[1:3]:
        part.request.commit_shard = PREPARES
    for part in parts[3:5]:
        part.request.participants = COMMITS
    parts[5].request.items = (ReleaseLocks(b"k", 1),)
    assert queue_of(parts[4], parts[0], *parts[5:], *parts[1:4]).cut_retries() == [
        [parts[0], parts[6]],
        parts[1:3],
        parts[3:5],
        [parts[5]],
    ]
