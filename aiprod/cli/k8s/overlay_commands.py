"""Implement `aiprod k8s init` and `aiprod k8s render`, which write a kustomize overlay and need no cluster.

An overlay is a folder of Kubernetes manifests that adapts AIPROD's base manifests to the user's models and cluster.
"""

import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod.cli import exits
from aiprod.cli.exits import AsJson, err, json_result, print_json
from aiprod.cli.models.named_models import MODEL_HELP, ModelsArg, ModelsPlugin, args_of_models, checked
from aiprod.cli.sizing.options import LatencyGoal, TypicalRequestFields, typical_request
from aiprod.cli.videos.options import dict_without_repeats
from aiprod.cli.videos.outputs import refuse_stdout
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import exists

if TYPE_CHECKING:
    from aiprod.capacity.pools import Pools

GPUS_HELP = "The GPUs to plan for, such as H100:8,L4:2. A price for an hour may follow: H100:8@3.20."
ENV_HELP = "A variable for all pods, such as AWS_REGION=eu-central-1. Can be repeated."


def init(
    models: Annotated[list[str], typer.Argument(metavar="MODEL", help=MODEL_HELP, show_default=False)],
    gpus: Annotated[str | None, typer.Option(metavar="CARD:COUNT", help=GPUS_HELP)] = None,
    pools: Annotated[Path | None, typer.Option(help="A pools.yaml with the cluster's pools of nodes, in place of --gpus.")] = None,
    output: Annotated[Path, typer.Option("--output", "-o", help="The folder to write.")] = Path("overlay"),
    image: Annotated[str | None, typer.Option(help="AIPROD's container image for GPUs, in your registry.")] = None,
    database: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Your PostgreSQL, without its password."),
    ] = None,
    redis: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Your Redis, without its password."),
    ] = None,
    bucket: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Your bucket: s3://…, gs://… or az://…."),
    ] = None,
    trial_stores: Annotated[
        bool,
        typer.Option("--trial-stores", help="Run PostgreSQL, Redis and a bucket in the namespace, for trying AIPROD out."),
    ] = False,
    env: Annotated[list[str] | None, typer.Option(metavar="NAME=VALUE", help=ENV_HELP)] = None,
    storage_class: Annotated[
        str | None,
        typer.Option(help="The storage class of the cache volume. It must offer ReadWriteMany."),
    ] = None,
    one_node: Annotated[
        bool,
        typer.Option("--one-node", help="The cluster has one node, so any storage class will do."),
    ] = False,
    monitoring: Annotated[
        bool,
        typer.Option("--monitoring", help="Add PodMonitors for Prometheus' operator."),
    ] = False,
    namespace: Annotated[
        str,
        typer.Option("--namespace", "-n", help="A namespace for AIPROD alone."),
    ] = "aiprod",
    arg: ModelsArg = None,
    plugin: ModelsPlugin = None,
    request: TypicalRequestFields = None,
    slo: LatencyGoal = None,
    traffic: Annotated[
        Path | None,
        typer.Option(help="Plan for the requests of a traffic.yaml."),
    ] = None,
    server: Annotated[
        str | None,
        typer.Option(metavar="URL", help="Plan by the receipts of a running server."),
    ] = None,
    force: Annotated[
        bool,
        typer.Option("--force", help="Replace the files of an overlay, with your edits."),
    ] = False,
    stores_class: Annotated[
        str | None,
        typer.Option(help="The storage class of the trial stores. [default: the cluster's]"),
    ] = None,
    runtime_class: Annotated[
        str | None,
        typer.Option(help="The RuntimeClass of pods with GPUs, where NVIDIA's is not the default."),
    ] = None,
    as_json: AsJson = False,
) -> None:
    """Plan pools for one model or several, and write a complete overlay."""
    refuse_stdout(output)
    if output.is_file():
        raise InvalidRequestError(f"{output} is a file; name a folder as --output", field="output")
    if not force and exists(output) and any(output.iterdir()):
        way_out = "name another --output, or replace its files with --force"
        raise InvalidRequestError(f"{output} is not empty; {way_out}", field="output")
    from aiprod.capacity.layouts.planner import plan_layout
    from aiprod.capacity.layouts.report import check_goal, describe_choice, lines_of
    from aiprod.capacity.slo import parse_slo
    from aiprod.kubernetes.overlay import renderer
    from aiprod.kubernetes.overlay.files import api_warnings, check_paths, claimed_gigabytes, memory_warnings, overlay_files
    from aiprod.kubernetes.overlay.site import Site

    site = Site(
        image=image,
        namespace=namespace,
        database=database,
        redis=redis,
        bucket=bucket,
        trial_stores=trial_stores,
        env=dict_without_repeats(map(_split_variable, env or ()), option="--env"),
        storage_class=storage_class,
        one_node=one_node,
        monitoring=monitoring,
        stores_class=stores_class,
        runtime_class=runtime_class,
    )
    given = _read_pools(gpus, pools)
    goal = None if slo is None else parse_slo(slo)
    families = _read_models(models, arg or (), plugins=plugin or ())
    check_paths(families)
    with err.status("rehearsing without weights"):
        from aiprod.cli.sizing.layouts import find_costs, plan_cluster

        typical = typical_request(request)
        costs = find_costs(families, given.pools, request=typical, traffic=traffic, server=server, with_ranks=goal is not None)
        if goal is None:
            choice = plan_layout(costs, given.pools, form="pools")
        else:
            choice = plan_cluster(costs, given.pools, goal=goal, traffic=traffic, knows_nodes=gpus is None)
    check_goal(choice)
    files = overlay_files(choice, site, given, claimed=claimed_gigabytes(output))
    renderer.check_files(files)
    renderer.write_files(output, files)
    renderer.render(output, warn=warn, force=force)
    if as_json:
        print_json({**describe_choice(choice), "output": str(output)})
    else:
        typer.echo("\n".join(lines_of(choice)))
    for gap in (*memory_warnings(choice.layout, given), *api_warnings(choice.layout, given), *site.gaps()):
        warn(gap)
    if names := dict.fromkeys(name for args in families for name in args.get("plugins", ())):
        err.say(f"the image must have the plugins {', '.join(names)}; see docs/extending/plugins.md")
    folder = shlex.quote(str(output))
    passwords = "" if trial_stores else " PGPASSWORD REDIS_PASSWORD"
    err.say(f"{output} is written; next:")
    err.say(f"  aiprod k8s secret {folder}{passwords}")
    err.say(f"  aiprod k8s apply {folder} --wait")


def render(
    overlays: Annotated[
        list[Path],
        typer.Argument(metavar="OVERLAY", help="A folder with pools.yaml.", show_default=False),
    ],
    as_json: AsJson = False,
) -> None:
    """Check an overlay's Serve config against its pools, and write the files that follow from both."""
    from aiprod.kubernetes.overlay import renderer

    with json_result(as_json) as record:
        record["written"] = []
        for overlay in overlays:
            for name in renderer.render(overlay, warn=warn):
                record["written"].append(str(overlay / name))
                typer.echo(overlay / name)


def warn(text: str) -> None:
    exits.warn(f"warning: {text}")


def _read_pools(gpus: str | None, file: Path | None) -> "Pools":
    from aiprod.capacity.pools import Pools, parse_gpus
    from aiprod.capacity.timing.measured_gpu import is_report
    from aiprod_components.files.written_values import read_model

    if gpus is not None and file is None:
        given = Pools(pools=parse_gpus(gpus))
    elif gpus is None and file is not None:
        given = read_model(file, Pools)
    else:
        raise InvalidRequestError("give either --gpus, such as H100:8,L4:2, or --pools", field="gpus")
    for pool in given.pools:
        if is_report(pool.accelerator or ""):
            problem = f"{pool.accelerator} is a report, and Kubernetes finds nodes by the name of their GPU"
            raise InvalidRequestError(f"{problem}; name it, such as H100", field="gpus")
    return given


def _read_models(models: Sequence[str], more: Sequence[str], *, plugins: Sequence[str]) -> list[dict[str, Any]]:
    """Return the args of each model, with the types that a config has."""
    families = map(checked, args_of_models(models, more, plugins=plugins))
    return [each.model_dump(mode="json", exclude_unset=True) for each in families]


def _split_variable(text: str) -> tuple[str, str]:
    if found := re.fullmatch(r"([A-Za-z_]\w*)=(.*)", text, re.ASCII | re.DOTALL):
        return found[1], found[2]
    example = "such as AWS_REGION=eu-central-1"
    raise InvalidRequestError(f"--env must be NAME=VALUE, {example}, got {text!r}", field="env")
