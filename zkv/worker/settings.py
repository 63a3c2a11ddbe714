"""The options of `zkv worker`."""

import msgspec


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """`target` is MODULE, MODULE:APP or MODULE:FUNCTION. `given` names the options that the command line has."""

    target: str
    queues: tuple[str, ...] = ()
    concurrency: int | None = None
    time_limit_s: float | None = None
    grace_s: float = 0
    is_burst: bool = False
    lease_s: float = 30
    table: str = "queues"
    max_attempts: int = 5
    backoff_s: float = 1
    given: tuple[str, ...] = ()
