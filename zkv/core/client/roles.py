"""Constructors of the requests that read and change the role of the cluster (rule 120)."""

from zkv.core.client.request import ActAsFollower, AdminRequest
from zkv.core.protocol.roles import (
    ChangeRole,
    ClusterRole,
    Progress,
    ReportProgress,
    RoleKind,
    RoleRequest,
)


def role() -> AdminRequest[ClusterRole]:
    """Read the role from the coordinator. Some shards can still have an earlier one."""
    return AdminRequest(RoleRequest(0))


def change_role(kind: RoleKind, expected_epoch: int, nonce: int, source: int = 0) -> AdminRequest[ClusterRole]:
    """Change the role, and wait until all shards enforce it. It ends with NotPossible if the epoch is another one.

    `nonce` has 62 random bits, by which the coordinator recognises a retry. A standby follows the cluster `source`.
    """
    return AdminRequest(ChangeRole(0, kind, expected_epoch, nonce, source))


def act_as_follower(epoch: int) -> ActAsFollower:
    """Let all later requests of this client carry the token of that epoch. 0 ends this."""
    return ActAsFollower(epoch)


def report(progress: Progress) -> AdminRequest[ClusterRole]:
    """As the follower, store the progress. It also shows that the follower is alive."""
    return AdminRequest(ReportProgress(0, progress))
