"""The context of scripts. It has its own module because it is compiled like its base class, and the runner is not."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from zkv.gateway.redis.commands.registry import Context
from zkv.gateway.redis.commands.scripts.memory import WorkingSetMemory
from zkv.gateway.redis.model.script_cache import Scripts

if TYPE_CHECKING:
    from zkv.gateway.redis.commands.scripts.runner import Runner


class ScriptContext(Context):
    """The context of a command with the flag RUNS_SCRIPT.

    `runner` runs Lua, `scripts` has the known sources, and `used` counts memory. `function_call` has the words of
    FCALL.
    """

    runner: "Runner"
    scripts: Scripts
    used: WorkingSetMemory
    function_call: Sequence[bytes] = ()
