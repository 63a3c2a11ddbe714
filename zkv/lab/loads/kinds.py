"""All kinds of load, and a run of several."""

import asyncio
from collections.abc import Sequence
from typing import Final

from zkv.lab.loads import (
    mongo_capped,
    mongo_documents,
    mongo_growth,
    mongo_indexes,
    mongo_model,
    redis_keys,
    redis_messages,
    redis_model,
    redis_trees,
)
from zkv.lab.loads.load import Load, persist
from zkv.lab.loads.mongo_text import Text
from zkv.lab.loads.redis_elements import Elements
from zkv.lab.loads.redis_events import Events
from zkv.lab.loads.redis_failover import Failover
from zkv.lab.loads.redis_fields import Fields
from zkv.lab.loads.redis_jobs import Jobs
from zkv.lab.loads.redis_pipelines import Pipelines, PipelinesByShard
from zkv.lab.loads.redis_tracking import Tracking
from zkv.lab.loads.resharding import Resharding

_CLASSES: Final[Sequence[type[Load]]] = (
    *(redis_keys.Appends, redis_keys.Registers, Pipelines, redis_keys.Bank, redis_keys.HotKeys),
    *(redis_messages.Queue, redis_messages.Flushes, redis_messages.Channel, redis_model.Model),
    redis_trees.Trees,
    *(mongo_documents.Appends, mongo_documents.Bank, mongo_documents.Queue, mongo_indexes.Indexes, mongo_model.Model),
    mongo_growth.Growth,
    mongo_capped.CappedLog,
    Text,
    Failover,
    Events,
    Elements,
    Jobs,
    Fields,
    Tracking,
    PipelinesByShard,
    Resharding,
)
LOADS: Final = {load.name: load for load in _CLASSES}
_ONLY_SIMULATED: Final = (Failover, Events, Elements, Jobs, Fields, Tracking, PipelinesByShard)
REAL_LOADS: Final = {name: load for name, load in LOADS.items() if load not in _ONLY_SIMULATED}  # for real processes


async def prepare(loads: Sequence[Load]) -> None:
    """Run `prepare` of all loads at once, repeating each while it is unanswered. Raises WrongReply after 90 s."""
    await asyncio.gather(*[persist(load.prepare) for load in loads])


async def run(loads: Sequence[Load], stopping: asyncio.Event) -> None:
    """Run the loads until `stopping` is set and their last steps have ended. A load with a failure stops earlier."""
    await asyncio.gather(*[load.run(stopping) for load in loads])


async def finish(loads: Sequence[Load]) -> list[str]:
    """Check and close all loads after the last fault, and return all failures that they have recorded."""
    await asyncio.gather(*[load.finish() for load in loads])
    return [failure for load in loads for failure in load.failures]
