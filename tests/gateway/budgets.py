"""Lowers the limits of a gateway, so that a smaller load exceeds them. It runs before the gateway's imports."""

from importlib import import_module

# The limits that bound the memory of a gateway, by their module.
_BUDGETS = {
    "zkv.limits": "WORK_BYTES_MAX WORK_RESERVE_BYTES",
    "zkv.documents.limits": "EXPRESSION_BYTES_MAX STAGE_BYTES_MAX SPILL_BYTES SMALL_OPERATION_BYTES",
    "zkv.gateway.limits": """
        CONNECTION_BYTES_MAX GATEWAY_BYTES_MAX CONNECTIONS_SHARE_BYTES READ_AHEAD_BYTES_MAX READ_CACHE_BYTES""",
    "zkv.gateway.http.limits": "REPLY_BYTES_MAX REPLIES_IN_PROGRESS_BYTES_MAX",
    "zkv.gateway.mongo.limits": "MESSAGE_BYTES_MAX OPEN_BYTES_MAX",
    "zkv.gateway.redis.protocol.limits": """
        UNREAD_MESSAGES_BYTES_MAX CACHE_BYTES SHORTCUT_REPLIES_BYTES SUBSCRIPTIONS_BYTES_MAX PIPELINE_REPLY_BYTES
        REPLY_BYTES_MAX EXECUTION_BYTES_MAX SCRIPT_MEMORY_BYTES_MAX SCRIPT_MESSAGE_BYTES_MAX SCRIPT_DATA_BYTES_MAX
        WAITING_SCRIPTS_BYTES_MAX""",
}


def divide(divisor: int) -> None:
    """Divide each budget. Also end scripts sooner: the default would hold both cores for minutes, and show no more."""
    for name, budgets in _BUDGETS.items():
        limits = import_module(name)
        for budget in budgets.split():
            setattr(limits, budget, getattr(limits, budget) // divisor)
    import_module("zkv.gateway.redis.protocol.limits").SCRIPT_COMMANDS_S_MAX = max(2.0 / divisor, 0.6)  # above a stall
