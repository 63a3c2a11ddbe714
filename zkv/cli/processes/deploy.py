"""`zkv init` and `zkv install`: set up a secured cluster on several hosts."""

import shlex
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

import zkv
from zkv.cli.processes.planned_settings import check_plan
from zkv.cli.units import duration_option
from zkv.deploy import installation
from zkv.deploy.bundle import parse_bundle
from zkv.deploy.plan import Plan, Request, make_plan
from zkv.errors import StartError


def init(
    hosts: Annotated[
        list[str] | None,
        typer.Argument(metavar="HOST[=ZONE]...", help="Name or address at which hosts and clients reach a host."),
    ] = None,
    directory: Annotated[
        Path, typer.Option("--dir", metavar="DIR", help="Directory for the bundles and the cluster's secrets.")
    ] = Path("zkv-cluster"),
    replace: Annotated[str, typer.Option(metavar="OLD", help="Let HOST take the place of this lost host.")] = "",
    remove: Annotated[
        list[str] | None,
        typer.Option(metavar="OLD", help="Remove this host from the directory, after its nodes; repeatable."),
    ] = None,
    tls_name: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Further name in all certificates, as of a load balancer; repeatable."),
    ] = None,
) -> None:
    """Write a bundle for each host of a secured cluster, and one for its clients.

    A new cluster needs three hosts or more. With an existing directory, the command adds the new hosts, and renews
    certificates that end within a year. It never replaces keys or passwords, and connects to no host.

    Example: zkv init zkv1 zkv2 zkv3
    """
    from zkv.deploy.cluster_directory import FIRST_USER, PASSWORD_FILE, bundle_path, write_bundles

    changes = write_bundles(
        directory, hosts or [], datetime.now(UTC), replaced=replace, tls_names=tls_name or [], removed=remove or []
    )
    for name in remove or []:
        print(f"removed {name} from the clients' addresses; if its nodes are still listed, see `zkv nodes drain`")
    for host, is_changed in changes.items():
        print(f"{'wrote' if is_changed else 'kept '} {bundle_path(directory, host)}: {', '.join(host.roles)}")
    if any(changes.values()):
        print("Install each written bundle on its host, as root: zkv install BUNDLE --data DIR")
    print(f"Check the cluster: . {shlex.quote(str(directory.absolute() / 'admin.env'))} && zkv health --wait 120")
    print(
        f"Clients need {directory / 'clients'}. The first password of {FIRST_USER} is in {directory / PASSWORD_FILE}."
    )
    print(f"Keep {directory} secret, and keep a copy of it.")


def install(
    bundle: Annotated[str, typer.Argument(metavar="BUNDLE", help="This host's file from `zkv init`; -: stdin.")],
    data: Annotated[
        Path | None, typer.Option(metavar="DIR", help="Directory for all data; default: that of the last call.")
    ] = None,
    nodes: Annotated[
        int | None, typer.Option(metavar="N", min=1, max=64, help="Nodes of a new host; default: by the cores.")
    ] = None,
    workers: Annotated[
        int | None,
        typer.Option(metavar="N", min=1, max=64, help="Gateway processes of a new host; default: by the cores."),
    ] = None,
    new_keys: Annotated[
        bool, typer.Option("--new-keys", help="Replace this host's keys, after `zkv keys rotate`.")
    ] = False,
    new_disk: Annotated[
        bool, typer.Option("--new-disk", help="Start without this host's earlier data, which is lost.")
    ] = False,
    behind_nat: Annotated[
        bool, typer.Option("--behind-nat", help="Accept a bundle whose name is no address of this new host.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check and print the files, except for secrets, and change nothing.")
    ] = False,
    wait: Annotated[float, duration_option(help="Wait this long until the cluster can spare a process.")] = 600.0,
    force: Annotated[
        bool, typer.Option("--force", help="Restart at once, even if the cluster then stops serving.")
    ] = False,
) -> None:
    """Set this host up under systemd from its bundle, and start it.

    A repeated call keeps the data and your settings. It restarts the processes whose settings, keys or release have
    changed, and waits until those that were ready are ready again. It checks the settings first, and stops no
    process that a majority needs.

    Example: zkv install zkv1.bundle --data /srv/zkv
    """
    content = sys.stdin.buffer.read() if bundle == "-" else Path(bundle).read_bytes()
    counts = {role: count for role, count in {"node": nodes, "gateway": workers}.items() if count is not None}
    request = Request(parse_bundle(content, "stdin" if bundle == "-" else bundle), data, counts, new_keys, new_disk)
    if not dry_run:
        installation.require_systemd()
    machine = installation.this_machine(zkv.__version__)
    plan = make_plan(request, machine)
    check_plan(plan, machine.root)
    disk = "the root disk" if plan.record.mount == "/" else f"the disk at {plan.record.mount}"
    if dry_run:
        _print_files(plan)
        print(f"The data would be in {plan.record.data}, on {disk}.")
        return
    name, is_first = request.bundle.host.name, not plan.record.started
    if is_first and not behind_nat and not installation.has_address(name):
        advice = "give this host's own bundle, or correct DNS; if the name leads here through NAT, add --behind-nat"
        raise StartError(f"the bundle is for {name}, which is no address of this host", advice=advice)
    for line in installation.install(plan, wait_s=wait, force=force):
        print(line, flush=True)
    nodes, workers = plan.settings["node"].get("nodes", 1), plan.settings["gateway"].get("workers", 1)
    print(f"{name} runs with nodes = {nodes} and workers = {workers}.")
    print(f"Its data is in {plan.record.data}, on {disk}.")
    if is_first:
        print(f"A new cluster serves once {', '.join(one.name for one in request.bundle.coordinators)} are installed.")


def _print_files(plan: Plan) -> None:
    for path, user in plan.directories.items():
        print(f"==> {path}/ ({user}, mode 700)")
    for path, file in plan.files.items():
        print(f"==> {path} (root:{file.group or 'root'}, mode {file.mode:o})")
        print("(secret)\n" if file.group else file.text)
