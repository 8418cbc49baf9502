"""`aiprod k8s …`: the graph on a Kubernetes cluster

The commands import the modules beside this one when they run: these need the extra `k8s`.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod_cli.exits import AsJson, group, print_json
from aiprod_cli.k8s.overlay_commands import init, render, warn
from aiprod_cli.terminal import printable
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod_cli.k8s.api_server import ApiServer
    from aiprod_cli.k8s.service import Service

DRAIN_SECONDS = 120  # for `aiprod drain` to start, and to tell the dispatchers

k8s = group("k8s", help="Run the graph on Kubernetes, with KubeRay. Needs the extra k8s, and kubectl for overlays.")

Context = Annotated[str | None, typer.Option(help="A context of the kubeconfig. [default: the current one]")]
Namespace = Annotated[str, typer.Option("--namespace", "-n", help="The namespace of the graph.")]
Name = Annotated[str, typer.Option(help="The name of the RayService.")]
Source = Annotated[str, typer.Argument(metavar="OVERLAY", help="A kustomize folder, a file, or - for stdin.", show_default=False)]
DefaultNamespace = Annotated[str, typer.Option("--namespace", "-n", help="For manifests that name no namespace.")]
VARIABLES = "Environment variables to copy into it, such as PGPASSWORD or HF_TOKEN."

k8s.command()(init)
k8s.command()(render)


@k8s.command()
def secret(
    source: Source,
    variables: Annotated[list[str] | None, typer.Argument(metavar="VARIABLE", help=VARIABLES, show_default=False)] = None,
    context: Context = None,
    namespace: DefaultNamespace = "aiprod",
) -> None:
    """Create or complete an overlay's Secret. It generates the pepper and the trial stores' passwords, once."""
    from aiprod_cli.k8s.api_server import ApiServer
    from aiprod_cli.k8s.manifests import read_manifests
    from aiprod_cli.k8s.secrets import write_secret

    given = {name: os.environ.get(name, "") for name in variables or ()}
    if unset := ", ".join(name.partition("=")[0] for name in given if not given[name]):
        way_out = "export each variable, and give only its name"
        raise InvalidRequestError(f"the environment has no {unset}; {way_out}", field="variables")
    manifests = read_manifests(source, namespace=namespace)
    for key, outcome in sorted(write_secret(ApiServer(context), manifests, given).items()):
        typer.echo(f"secret/aiprod {key} {outcome}")


@k8s.command()
def apply(
    source: Source,
    context: Context = None,
    namespace: DefaultNamespace = "aiprod",
    force: Annotated[bool, typer.Option("--force", help="Take over fields that others have set (kubectl's --force-conflicts).")] = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Let the cluster check the manifests without changing anything.")] = False,
    wait: Annotated[
        bool, typer.Option("--wait", help="Wait until the RayService serves this, then drain the cluster it replaced.")
    ] = False,
    timeout: Annotated[int, typer.Option(min=0, metavar="SECONDS", help="How long --wait waits.")] = 1800,
    unchecked: Annotated[
        bool, typer.Option("--unchecked", help="Accept stale files and any Serve config, as for an image of another release.")
    ] = False,
) -> None:
    """Check the manifests, then create or update what they describe (server-side apply)."""
    from aiprod_cli.k8s.api_server import ApiServer
    from aiprod_cli.k8s.applying import Change
    from aiprod_cli.k8s.config_check import check_service
    from aiprod_cli.k8s.manifests import read_manifests
    from aiprod_cli.k8s.pools import resize_pools
    from aiprod_cli.k8s.rendering import refuse_stale
    from aiprod_cli.k8s.rollout import Rollout
    from aiprod_cli.k8s.service import read_service

    manifests = read_manifests(source, namespace=namespace)
    places = [{"namespace": each.namespace, "name": each.name} for each in manifests if each.kind == "RayService"]
    if wait and not places:
        raise InvalidRequestError(f"{source} has no RayService to wait for; leave out --wait", field="wait")
    if not unchecked:
        refuse_stale(Path(source))
    server = ApiServer(context)
    change = Change(server, manifests, force=force)
    for manifest in manifests:
        if manifest.kind == "RayService" and not unchecked:
            check_service(manifest.body, warn=warn)
    if dry_run:
        for manifest in manifests:
            typer.echo(f"{manifest} serverside-applied (server dry run)")
        return
    rollouts = [Rollout(server, **place) for place in places if wait]
    for manifest in change.apply():
        typer.echo(f"{manifest} serverside-applied")
    services = [read_service(server, **place) for place in places]
    for service in services:
        for line in resize_pools(server, service):
            typer.echo(line)
    for rollout, applied in zip(rollouts, services, strict=False):
        service = rollout.wait(applied, seconds=timeout)
        typer.echo(f"rayservice.ray.io/{service.name} serves what was applied")
        _drain_retiring(server, service)


@k8s.command()
def status(context: Context = None, namespace: Namespace = "aiprod", name: Name = "aiprod", as_json: AsJson = False) -> None:
    """Show whether the graph is ready: conditions, the active and the pending cluster, pods and warnings."""
    from aiprod_cli.k8s import report
    from aiprod_cli.k8s.api_server import ApiServer
    from aiprod_cli.k8s.service import read_service, read_warnings

    server = ApiServer(context)
    service = read_service(server, namespace=namespace, name=name)
    warnings = read_warnings(server, service)
    if as_json:
        print_json(report.as_json(service, warnings))
    else:
        report.print_tables(service, warnings)


@k8s.command()
def logs(
    who: Annotated[str, typer.Argument(help="A stage or another deployment, a pool, `head`, or a pod.", show_default=False)],
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Print new lines until Ctrl-C.")] = False,
    tail: Annotated[int, typer.Option(min=0, help="How many of the last lines of each pod.")] = 100,
    container: Annotated[str | None, typer.Option(help="Another container, such as `autoscaler` in the head. [default: Ray's]")] = None,
) -> None:
    """Print the logs of the pods that a stage, a pool or the head runs on. Stages of one pool may share a pod."""
    from aiprod_cli.k8s.api_server import ApiServer
    from aiprod_cli.k8s.in_pods import choose_pods, log_lines

    server = ApiServer(context)
    pods = choose_pods(server, who, namespace=namespace, name=name)
    with suppress(KeyboardInterrupt):
        for line in log_lines(server, pods, namespace=namespace, container=container, tail=tail, follow=follow):
            typer.echo(printable(line))


@k8s.command()
def drain(
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    cluster: Annotated[str | None, typer.Option(help="Another RayCluster of the service. [default: the active one]")] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Let the dispatchers claim jobs again.")] = False,
    wait: Annotated[bool, typer.Option("--wait", help="Return when the dispatchers hold no job.")] = False,
    timeout: Annotated[int, typer.Option(min=1, metavar="SECONDS", help="How long --wait waits.")] = 1800,
) -> None:
    """Tell the dispatchers of the active cluster to finish their jobs and to claim no more (`aiprod drain` in its head)."""
    from aiprod_cli.k8s.api_server import ApiServer, KubernetesError
    from aiprod_cli.k8s.in_pods import drain_cluster
    from aiprod_cli.k8s.service import read_service

    if undo and wait:
        raise InvalidRequestError("--undo leaves nothing to wait for; leave out --wait", field="wait")
    server = ApiServer(context)
    service = read_service(server, namespace=namespace, name=name)
    cluster = cluster or (service.active.name if service.active else None)
    if cluster is None:
        raise KubernetesError(f"RayService {name} has no active cluster yet; `aiprod k8s status` shows why, and --cluster names another")
    drain_cluster(server, service, cluster, *["--undo"] * undo, *["--wait"] * wait, seconds=timeout if wait else DRAIN_SECONDS)


def _drain_retiring(server: "ApiServer", service: "Service") -> None:
    """Drain the clusters that an upgrade has replaced. A failure is a warning: the service serves, and no job is lost."""
    from aiprod_cli.k8s.api_server import KubernetesError
    from aiprod_cli.k8s.in_pods import drain_cluster

    for cluster in service.retiring:
        try:
            drain_cluster(server, service, cluster, seconds=DRAIN_SECONDS)
        except KubernetesError as error:
            way_out = f"try `aiprod k8s drain --cluster {cluster}`; jobs that it holds when it is deleted get another attempt"
            warn(f"the old cluster {cluster} still claims jobs: {error}; {way_out}")
        else:
            typer.echo(f"raycluster.ray.io/{cluster} finishes its jobs and claims no more")
