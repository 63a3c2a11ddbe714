"""`zkv user` and `zkv role`: the users of a secured cluster, and what each of them may do."""

import sys
import time
from math import ceil
from secrets import token_bytes
from typing import Annotated, Final

import typer

from zkv.cli import options as o
from zkv.cli.render import is_terminal, print_json, show_table
from zkv.cli.units import duration_option, size_option
from zkv.client import tenant_grants
from zkv.client.client import Client
from zkv.core.access.changes import find_user, grants_of
from zkv.core.access.rules import ALL_TABLES, AnyUser, Right
from zkv.core.access.scram import SALT_BYTES, Verifier, make_verifier
from zkv.core.client.users import requests
from zkv.errors import InvalidRequest

user_app = typer.Typer(no_args_is_help=True)
role_app = typer.Typer(no_args_is_help=True)

_TOKEN_S_MAX: Final = 10 * 365 * 86_400

NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="Name of the user.")]
RoleArgument = Annotated[str, typer.Argument(metavar="ROLE", help="Name of the role.")]
RightArgument = Annotated[Right, typer.Argument(help="write includes read, and admin includes both.")]
TablesArgument = Annotated[
    str | None, typer.Argument(metavar="[TABLES]", help="A table, or a pattern such as shop-* or *.")
]
TenantOption = Annotated[str | None, typer.Option(metavar="APP/NAME", help="One tenant, in place of TABLES.")]
RolesOption = Annotated[list[str] | None, typer.Option("--role", metavar="ROLE", help="Role of the user; repeatable.")]


@user_app.callback()
def users() -> None:
    """Manage the users of a cluster with keys.

    Passwords are prompted for, or read as a line from stdin.
    """


@role_app.callback()
def roles() -> None:
    """Manage what the users with a role may do."""


@user_app.command("add")
def add_user(
    name: NameArgument,
    role: RolesOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Add a user.

    Once there is a user, gateways require a login.

    Example: zkv user add ann --role shop
    """
    request = requests.add_user(name, _verifier(_new_password(name)), role or ())
    with o.connected(address, timeout) as client:
        client.ask(request).result()


@user_app.command("passwd")
def change_password(
    name: NameArgument,
    keep_old: Annotated[
        bool, typer.Option("--keep-old", help="Keep the old password valid until `zkv user retire`.")
    ] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Set a new password. Without --keep-old, open connections with an earlier one end.

    Example: zkv user passwd ann --keep-old
    """
    password = _new_password(name)
    request = requests.change_user(name, _verifier(password))
    with o.connected(address, timeout) as client:
        client.ask(requests.add_password(_user(client, name), password) if keep_old else request).result()


@user_app.command("retire")
def retire_password(
    name: NameArgument,
    new: Annotated[bool, typer.Option("--new", help="End the new password, and keep the old one.")] = False,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """End the old password after `zkv user passwd --keep-old`, with its tokens and open connections.

    Example: zkv user retire ann
    """
    with o.connected(address, timeout) as client:
        if len(_user(client, name).verifiers) == 1:
            raise InvalidRequest(f"user {name} has only one password", advice="see `zkv user list`")
        client.ask(requests.retire_password(name, is_new=new)).result()


@user_app.command("set")
def set_roles(
    name: NameArgument,
    role: RolesOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Replace the roles of a user. Without --role, the user keeps none.

    Example: zkv user set ann --role shop --role logs
    """
    request = requests.change_user(name, roles=role or ())
    with o.connected(address, timeout) as client:
        client.ask(request).result()


@user_app.command("limit")
def limit_user(
    name: NameArgument,
    requests_per_s: Annotated[
        int | None, typer.Option("--requests", min=0, metavar="N", help="Requests a second; 0: no limit.")
    ] = None,
    bytes_per_s: Annotated[int | None, size_option("--bytes", help="Bytes a second, such as 5MB; 0: no limit.")] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Slow a user down to a rate of requests or bytes.

    The limit holds at each node and each gateway process, for all connections of the user together. Bytes are those
    of requests and replies. An option that is left out stays as it is.

    Example: zkv user limit ann --requests 500 --bytes 5MB
    """
    if requests_per_s is None and bytes_per_s is None:
        raise InvalidRequest("give --requests or --bytes", advice="`zkv user list` shows the present limits")
    request = requests.limit_user(name, requests_per_s, bytes_per_s)
    with o.connected(address, timeout) as client:
        client.ask(request).result()


@user_app.command("remove")
def remove_user(
    name: NameArgument, address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S
) -> None:
    """Remove a user. Its rights end at once, also on open connections.

    Example: zkv user remove ann
    """
    request = requests.remove_user(name)
    with o.connected(address, timeout) as client:
        client.ask(request).result()


@user_app.command("list")
def list_users(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """List the users, their roles and rate limits, and how many valid passwords each has.

    Example: zkv user list
    """
    with o.connected(address, timeout) as client:
        found = client.access_rules().policy.users
    rows = [
        (user.name, user.roles, len(user.verifiers), user.rate.requests_per_s or None, user.rate.bytes_per_s or None)
        for user in found
    ]
    if as_json:
        keys = ("name", "roles", "passwords", "requests_per_s", "bytes_per_s")
        print_json(
            {"users": [{key: one for key, one in zip(keys, row, strict=True) if one is not None} for row in rows]}
        )
    else:
        columns = ["user", "roles", "passwords", "requests/s", "bytes/s"]
        show_table(columns, [[name, ", ".join(roles), *rest] for name, roles, *rest in rows])


@user_app.command("token")
def print_token(
    name: NameArgument,
    ttl: Annotated[float | None, duration_option(help="The token expires after this time: 12h, 30d.")] = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Print the bearer token of a user for the HTTP gateway.

    It is valid until the newest password ends or the user is removed, or for the time in --ttl. This needs
    admin.keys.

    Example: zkv user token ann --ttl 30d
    Example: curl -H "Authorization: Bearer $(zkv user token ann)" http://127.0.0.1:8080/v1/tables
    """
    if ttl is not None and not 0 < ttl <= _TOKEN_S_MAX:
        raise InvalidRequest(f"a token is valid for at most {_TOKEN_S_MAX // 86_400} days, not {ttl:.10g}s")
    with o.connected(address, timeout) as client:
        rules = client.access_rules()
    if rules.verifier(name) is None:
        known = any(user.name == name for user in rules.policy.users)
        raise InvalidRequest("only a client with admin.keys can read tokens" if known else f"there is no user {name}")
    token = rules.token(name) if ttl is None else rules.token_until(name, ceil(time.time() + ttl))
    print(token.hex())


@role_app.command()
def grant(
    role: RoleArgument,
    right: RightArgument,
    tables: TablesArgument = None,
    tenant: TenantOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Give a role a right on tables, or to read one tenant. This creates the role if it is missing.

    The right admin on * includes the management of nodes, users and settings. A right on a tenant covers its
    documents, and ends when the tenant is dropped or a restore replaces it.

    Example: zkv role grant shop write 'shop-*'
    Example: zkv role grant support read --tenant billing/acme
    """
    named = _tenant_of(right, tables, tenant)
    request = requests.grant(role, right, tables or ALL_TABLES)  # checks the names
    with o.connected(address, timeout) as client:
        if named is None:
            client.ask(request).result()
        else:
            tenant_grants.grant(client, role, *named)


@role_app.command()
def revoke(
    role: RoleArgument,
    right: RightArgument,
    tables: TablesArgument = None,
    tenant: TenantOption = None,
    address: o.AddressOption = o.ADDRESS,
    timeout: o.TimeoutOption = o.TIMEOUT_S,
) -> None:
    """Remove a grant, as `zkv role list` shows it. A role without grants is removed.

    Example: zkv role revoke shop write 'shop-*'
    Example: zkv role revoke support read --tenant billing/acme
    """
    named = _tenant_of(right, tables, tenant)
    requests.revoke(role, right, tables or ALL_TABLES)  # checks the names
    with o.connected(address, timeout) as client:
        held = [one.tables for one in grants_of(client.access_rules().policy, role) if one.right is right]
        patterns = [one for one in held if one == tables] if named is None else tenant_grants.with_name(held, *named)
        if not patterns:
            raise InvalidRequest(f"role {role} has no grant {right} {tables or tenant}: see `zkv role list`")
        for pattern in patterns:
            client.ask(requests.revoke(role, right, pattern)).result()


@role_app.command("list")
def list_roles(
    address: o.AddressOption = o.ADDRESS, timeout: o.TimeoutOption = o.TIMEOUT_S, as_json: o.JsonOption = False
) -> None:
    """List the grants of each role.

    Example: zkv role list
    """
    with o.connected(address, timeout) as client:
        found = client.access_rules().policy.roles
        tenants = tenant_grants.tenants_of(client, found)
    rows = [(role.name, str(grant.right), grant.tables) for role in found for grant in role.grants]
    if as_json:
        grants = [dict[str, object](zip(("role", "right", "tables"), row, strict=True)) for row in rows]
        for one, (_, _, tables) in zip(grants, rows, strict=True):
            one |= {"tenant": tenants[tables]._asdict()} if tables in tenants else {}
        print_json({"grants": grants})
    else:
        shown = {tables: tenant.shown(tables) for tables, tenant in tenants.items()}
        show_table(["role", "right", "tables"], [(*row[:2], shown.get(row[2], row[2])) for row in rows])


def _tenant_of(right: Right, tables: str | None, tenant: str | None) -> tuple[str, str] | None:
    """Return the app and the name in `--tenant`, or None for TABLES. Raises InvalidRequest."""
    if bool(tables) == (tenant is not None) or tables == "":
        raise InvalidRequest("give either TABLES or --tenant APP/NAME")
    if tenant is None:
        return None
    if right is not Right.READ:
        raise InvalidRequest("a right on one tenant can only be `read`", advice="grant `write` on documents.APP.*")
    from zkv.backup.selection import tenant_in  # it loads the document store

    return tenant_in(tenant)


def _user(client: Client, name: str) -> AnyUser:
    user = find_user(client.access_rules().policy, name)
    if user is None:
        raise InvalidRequest(f"there is no user {name}")
    return user


def _new_password(user: str) -> str:
    if is_terminal(sys.stdin):
        return str(typer.prompt(f"New password of {user}", hide_input=True, confirmation_prompt=True, err=True))
    return sys.stdin.readline().rstrip("\r\n")


def _verifier(password: str) -> Verifier:
    """Derive the verifier that the cluster stores for a password, with a new random salt.

    Raises InvalidRequest if the password is invalid.
    """
    return make_verifier(password, token_bytes(SALT_BYTES))
