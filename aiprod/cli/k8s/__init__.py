"""Implement `aiprod k8s`, which deploys and operates the server on Kubernetes.

`init` and `render` are in `overlay_commands.py`; the other commands are here. Each command imports its modules only when it runs,
because those modules need the `k8s` extra. An overlay is the kustomize folder that `aiprod k8s init` writes.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.cli import exits
from aiprod.cli.exits import FAILED, AsJson, json_result, print_json
from aiprod.cli.groups import group
from aiprod.cli.k8s.overlay_commands import init, render, warn
from aiprod.cli.terminal import printable
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod.kubernetes.cluster.api_server import ApiServer
    from aiprod.kubernetes.cluster.service import Service

k8s = group("k8s", help="Run the graph on Kubernetes, with KubeRay. Needs the extra k8s, and kubectl for overlays.")

Context = Annotated[str | None, typer.Option(help="A context of the kubeconfig. [default: the current one]")]
Namespace = Annotated[str, typer.Option("--namespace", "-n", help="The namespace of the graph.")]
Name = Annotated[str, typer.Option(help="The name of the RayService.")]
Source = Annotated[str, typer.Argument(metavar="OVERLAY", help="A kustomize folder, a file, or - for stdin.", show_default=False)]
DefaultNamespace = Annotated[str, typer.Option("--namespace", "-n", help="For manifests that name no namespace.")]
# The help of the argument `variables` of the command `secret`, which copies them into the Secret.
VARIABLES_HELP = "Environment variables to copy into it, such as PGPASSWORD or HF_TOKEN."

k8s.command()(init)
k8s.command()(render)


@k8s.command()
def secret(
    source: Source,
    variables: Annotated[list[str] | None, typer.Argument(metavar="VARIABLE", help=VARIABLES_HELP, show_default=False)] = None,
    context: Context = None,
    namespace: DefaultNamespace = "aiprod",
    as_json: AsJson = False,
) -> None:
    """Create or complete an overlay's Secret.

    It generates the pepper, which is the secret with which API keys are hashed. If the overlay was made with
    --trial-stores, it also generates the passwords of those stores. Each value is generated only once.
    """
    from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
    from aiprod.kubernetes.cluster.manifests import read_manifests
    from aiprod.kubernetes.cluster.secrets import write_secret
    from aiprod.kubernetes.cluster.variables import record_baseline_digests

    given = {name: os.environ.get(name, "") for name in variables or ()}
    # A user may have typed NAME=VALUE. The error shows only NAME, because the value may be a secret.
    if unset := ", ".join(name.partition("=")[0] for name in given if not given[name]):
        way_out = "export each variable, and give only its name"
        raise InvalidRequestError(f"the environment has no {unset}; {way_out}", field="variables")
    manifests = read_manifests(source, namespace=namespace)
    server = ApiServer(context, warn=exits.warn)
    # Before the Secret changes, record hashes of the values that the running pods have, so that `apply` can detect the change.
    for service in (each for each in manifests if each.kind == "RayService"):
        # Ignore errors: the Secret can be written even without KubeRay, or without the right to access RayServices.
        with suppress(KubernetesError):
            record_baseline_digests(server, namespace=service.namespace, name=service.name)
    outcomes = write_secret(server, manifests, given)
    if as_json:
        print_json({"keys": outcomes})
    else:
        _echo(f"secret/aiprod {key} {outcome}" for key, outcome in sorted(outcomes.items()))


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
    as_json: AsJson = False,
) -> None:
    """Check the manifests, then create or update what they describe (server-side apply)."""
    from aiprod.cli.k8s.rollout import Rollout
    from aiprod.kubernetes.cluster.api_server import ApiServer
    from aiprod.kubernetes.cluster.apply import CheckedManifests
    from aiprod.kubernetes.cluster.manifests import read_manifests
    from aiprod.kubernetes.cluster.pools import resize_pools
    from aiprod.kubernetes.cluster.preconditions import ownership_warnings, quota_warnings
    from aiprod.kubernetes.cluster.retries import delete_failed_downloads, give_up_failed_start
    from aiprod.kubernetes.cluster.service import find_service, read_service
    from aiprod.kubernetes.overlay.config_check import check_service
    from aiprod.kubernetes.overlay.renderer import refuse_stale

    manifests = read_manifests(source, namespace=namespace)
    rayservices = [each for each in manifests if each.kind == "RayService"]
    addresses = [{"namespace": each.namespace, "name": each.name} for each in rayservices]
    if wait and not addresses:
        raise InvalidRequestError(f"{source} has no RayService to wait for; leave out --wait", field="wait")
    if not unchecked:
        refuse_stale(Path(source))
    server = ApiServer(context, warn=exits.warn)
    change = CheckedManifests(server, manifests, force=force)
    for manifest in rayservices:
        if not unchecked:
            check_service(manifest.body, warn=warn)
    for warning in (*ownership_warnings(server, manifests), *quota_warnings(server, manifests)):
        warn(warning)
    with json_result(as_json) as record:
        record.update(applied=list(map(str, manifests)), dry_run=dry_run)
        if dry_run:
            for manifest in manifests:
                typer.echo(f"{manifest} serverside-applied (server dry run)")
            return
        jobs = [each.name for each in manifests if each.kind == "Job"]
        rollouts = [Rollout(server, jobs=jobs, **address) for address in addresses if wait]
        before = [find_service(server, **address) for address in addresses]
        _echo(delete_failed_downloads(server, manifests))
        _echo(f"{manifest} serverside-applied" for manifest in change.apply())
        for service in before:
            _echo(give_up_failed_start(server, service))
        services = [read_service(server, **address) for address in addresses]
        # Sizes that come with other pods are for a new cluster, which may never serve.
        resized = {new.name: new for old, new in zip(before, services, strict=True) if old and old.template == new.template}
        for service in resized.values():
            _echo(resize_pools(server, service))
        for rollout, applied in zip(rollouts, services, strict=False):
            service = rollout.wait(applied, seconds=timeout)
            _echo(resize_pools(server, service) if service.name not in resized else ())
            typer.echo(f"rayservice.ray.io/{service.name} serves what was applied")
            _drain_retiring(server, service)


@k8s.command()
def status(
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    as_json: AsJson = False,
    check: Annotated[bool, typer.Option("--check", help="End with exit code 1 unless the verdict is `healthy`.")] = False,
) -> None:
    """Give a verdict on the graph, and show its problems, clusters and pods."""
    from aiprod.cli.k8s import report
    from aiprod.kubernetes.cluster.api_server import ApiServer
    from aiprod.kubernetes.cluster.companions import read_companions
    from aiprod.kubernetes.cluster.service import read_service, read_warnings
    from aiprod.kubernetes.cluster.verdict import judge

    server = ApiServer(context, warn=exits.warn)
    service = read_service(server, namespace=namespace, name=name)
    companions = read_companions(server, namespace=namespace, download=service.download)
    warnings = read_warnings(server, service, *companions.problems)
    verdict = judge(service, warnings, stale=None, companions=companions)
    if as_json:
        print_json(report.as_json(service, verdict, warnings))
    else:
        report.print_tables(service, verdict)
    if check and report.health_of(service, verdict) != report.HEALTHY:
        raise typer.Exit(FAILED)


@k8s.command()
def logs(
    who: Annotated[str, typer.Argument(help="A stage or another deployment, a job's id, a pool, `head`, or a pod.", show_default=False)],
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Print new lines until Ctrl-C.")] = False,
    tail: Annotated[int, typer.Option(min=0, help="How many of the last lines of each pod.")] = 100,
    container: Annotated[str | None, typer.Option(help="Another container, such as `autoscaler` in the head. [default: Ray's]")] = None,
) -> None:
    """Print the lines of a stage or of a job, or all output of the pods of a pool."""
    from aiprod.cli.k8s.log_lines import Logs, select
    from aiprod.kubernetes.cluster.api_server import ApiServer

    server = ApiServer(context, warn=exits.warn)
    reader = Logs(server, select(server, who, namespace=namespace, name=name), namespace=namespace, container=container)
    with suppress(KeyboardInterrupt):
        _echo(printable(str(line)) for line in reader.lines(tail=tail, follow=follow))


@k8s.command()
def drain(
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    cluster: Annotated[str | None, typer.Option(help="Another RayCluster of the service. [default: the active one]")] = None,
    undo: Annotated[bool, typer.Option("--undo", help="Let the dispatchers claim jobs again.")] = False,
    wait: Annotated[bool, typer.Option("--wait", help="Return when the dispatchers hold no job.")] = False,
    timeout: Annotated[int, typer.Option(min=1, metavar="SECONDS", help="How long --wait waits.")] = 1800,
    as_json: AsJson = False,
) -> None:
    """Tell the dispatchers of the active cluster to finish their jobs and to claim no more (`aiprod drain` in its head)."""
    from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
    from aiprod.kubernetes.cluster.service import read_service

    if undo and wait:
        raise InvalidRequestError("--undo leaves nothing to wait for; leave out --wait", field="wait")
    server = ApiServer(context, warn=exits.warn)
    service = read_service(server, namespace=namespace, name=name)
    cluster = cluster or (service.active.name if service.active else None)
    if cluster is None:
        raise KubernetesError(f"RayService {name} has no active cluster yet; `aiprod k8s status` shows why, and --cluster names another")
    with json_result(as_json) as record:
        record.update(cluster=cluster, draining=not undo)
        _drain_cluster(server, service, cluster, *["--undo"] * undo, *["--wait"] * wait, seconds=timeout if wait else None)


@k8s.command()
def supervise(
    context: Context = None,
    namespace: Namespace = "aiprod",
    name: Name = "aiprod",
    ready_file: Annotated[Path | None, typer.Option(help="A file to create once the service can be read, for a probe.")] = None,
) -> None:
    """Hand GPUs over in upgrades, remove replaced clusters, and replace a broken head. Every overlay runs this in a pod."""
    from aiprod.kubernetes.cluster.api_server import ApiServer
    from aiprod.kubernetes.supervisor.loop import Supervisor

    supervisor = Supervisor(ApiServer(context, warn=exits.warn), namespace=namespace, name=name, say=exits.warn)
    with suppress(KeyboardInterrupt):
        supervisor.run(on_round=ready_file.touch if ready_file else lambda: None)


def _echo(lines: Iterable[str]) -> None:
    for line in lines:
        typer.echo(line)


def _drain_cluster(server: "ApiServer", service: "Service", cluster: str, *options: str, seconds: float | None = None) -> None:
    """Run `aiprod drain` in a cluster's head, and print its output. `seconds` replaces the default timeout."""
    from aiprod.kubernetes.cluster.pod_commands import DRAIN_SECONDS, run_in_head

    for output in run_in_head(server, service, cluster, ["aiprod", "drain", *options], seconds=seconds or DRAIN_SECONDS):
        typer.echo(printable(output), nl=False)


def _drain_retiring(server: "ApiServer", service: "Service") -> None:
    """Drain the replaced clusters that the supervisor has not. A failure is a warning: the service serves, and no job is lost."""
    from aiprod.kubernetes.cluster.api_server import KubernetesError

    for cluster in service.retiring:
        has_dispatchers = any(pod.has_api and pod.is_ready for pod in service.pods_in(cluster))
        if cluster.is_drained or cluster.is_deleted or not has_dispatchers:
            continue
        try:
            _drain_cluster(server, service, cluster.name)
        except KubernetesError as error:
            way_out = f"try `aiprod k8s drain --cluster {cluster.name}`; jobs that it holds when it is deleted get another attempt"
            warn(f"the old cluster {cluster.name} still claims jobs: {error}; {way_out}")
        else:
            typer.echo(f"raycluster.ray.io/{cluster.name} finishes its jobs and claims no more")
