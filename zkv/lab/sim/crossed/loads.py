"""The kinds of crossed load, and which one a seed has."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final, NamedTuple

from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.gateways.load import GatewayLoad, gateway_limits
from zkv.lab.sim.crossed.native.load import NativeLoad, native_limits
from zkv.lab.sim.crossed.scene import Load, Scene
from zkv.lab.sim.plan import Plan


class LoadKind(NamedTuple):
    """A seed has one kind, by the shares, and `uses_at_once` of its uses; with shortcut callers, one.

    `limits`: see `small_limits`.
    """

    uses: tuple[str, ...]
    uses_at_once: int
    share: float
    limits: Callable[[Random, Sequence[str]], dict[str, int]]
    create: Callable[[Scene, Sequence[str]], Load]


KINDS: Final = (
    LoadKind(matrix.NATIVE_USES, 4, 0.85, native_limits, NativeLoad),
    LoadKind(matrix.GATEWAY_USES, 1, 0.15, gateway_limits, GatewayLoad),
)


def draw_load(rng: Random, plan: Plan) -> tuple[LoadKind, list[str]]:
    """A kind of load and its uses. The uses that a plan includes select the kind, and replace those of the seed."""
    kinds = [kind for kind in KINDS if set(kind.uses) & set(plan.include)]
    kinds = kinds or [kind for kind in KINDS if set(kind.uses) - set(plan.without)] or list(KINDS)
    (kind,) = rng.choices(kinds, [kind.share for kind in kinds])
    drawn = [use for use in kind.uses if use in plan.include] or rng.sample(
        kind.uses, 1 if plan.lone else kind.uses_at_once
    )
    return kind, [use for use in kind.uses if use in drawn and use not in plan.without]
