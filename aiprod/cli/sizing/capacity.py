"""Implement `aiprod capacity`, which places models on GPUs, plans replicas for a latency goal, and measures stage times.

The command has two modes. By default it chooses a layout: which stages run on which GPUs. If the file of --pools
already assigns stages to pools, it only chooses the number of replicas that meets the latency goal (the SLO).

The server's modules are imported inside the commands, since importing Ray takes seconds.
"""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod.capacity.shipped_configs import shipped_configs
from aiprod.cli.exits import AsJson, ServerUrl, err, print_json, warn
from aiprod.cli.groups import group
from aiprod.cli.models.named_models import ModelsArg, ModelsPlugin, args_of_models, checked
from aiprod.cli.sizing.options import MAX_JOBS, TypicalRequestFields, typical_request
from aiprod.cli.terminal import Terminal, make_table
from aiprod.cli.videos.outputs import check_output
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client.client import Client
from aiprod_components.errors import AiprodError, InvalidRequestError
from aiprod_components.files.user_files import check_unedited

if TYPE_CHECKING:
    from aiprod.capacity.layouts.layout import LayoutChoice
    from aiprod.capacity.pools import Pools
    from aiprod.capacity.serve_config import ServedConfig

EXAMPLES = Path(__file__).parents[3] / "aiprod/capacity/miniature"  # in a checkout, a symlink to examples/capacity/miniature
# The defaults of --times, --pools and --slo.
TIMES = EXAMPLES / "times.yaml"
POOLS = EXAMPLES / "pools.yaml"
SLO = "p95=60s"  # applies only if the file of --pools assigns stages to pools; otherwise there is no default goal
SLO_HELP = f"The latency to keep, such as p95=60s,p50=20s. [default: {SLO} for pools that name their stages]"
GPUS_HELP = (
    "The GPUs to lay out, such as H100:8,L4:2, or H100:8@2.50 with a price. "
    "In place of a GPU's name, you can give the path of a report that `aiprod doctor --gpu` has written."
)

capacity = group("capacity", help="Place models on GPUs, or plan the replicas that meet a latency goal.")

TrafficFile = Annotated[Path | None, typer.Option("--traffic", help="The traffic to plan for: a YAML file, see docs/clusters/capacity.md.")]
Output = Annotated[Path | None, typer.Option("--output", "-o", help="Write the planned serve config to this file.")]
Config = Annotated[Path, typer.Option("--config", help="The serve config to start from; the plan changes its replicas.")]


@capacity.callback(invoke_without_command=True, no_args_is_help=False)
@shipped_configs(warn)  # for a model that cannot be downloaded, plan with the configs that ship with this package
def plan(
    context: typer.Context,
    model: Annotated[list[str] | None, typer.Option(help="A model to place. Can be repeated. [default: the models of --config]")] = None,
    gpus: Annotated[str | None, typer.Option(help=GPUS_HELP)] = None,
    arg: ModelsArg = None,
    plugin: ModelsPlugin = None,
    request: TypicalRequestFields = None,
    server: Annotated[str | None, typer.Option(metavar="URL", help="Plan from the requests and times of this server's past jobs.")] = None,
    traffic: TrafficFile = None,
    slo: Annotated[str | None, typer.Option(help=SLO_HELP)] = None,
    times: Annotated[Path, typer.Option(help="How long each stage takes: a YAML file.")] = TIMES,
    pools: Annotated[Path, typer.Option(help="The hardware and its prices: a YAML file.")] = POOLS,
    config: Config = DEFAULT_CONFIG,
    output: Output = None,
    as_json: AsJson = False,
) -> None:
    """Place models on GPUs, and show throughput, price and latency.

    If the file of --pools already assigns stages to pools, find the fewest replicas that meet the latency goal instead.

    Exit code 1: no layout meets the latency goal of --slo.
    """
    if context.invoked_subcommand is not None:
        return
    from aiprod.capacity.pools import Pools, parse_gpus
    from aiprod.capacity.slo import parse_slo
    from aiprod_components.files.written_values import read_model

    if output is not None:
        check_output(output)
        check_unedited(output)
    if gpus is not None:
        _refuse("and --gpus both name the GPUs; leave one out", pools=pools != POOLS)
    hardware = read_model(pools, Pools) if gpus is None else Pools(pools=parse_gpus(gpus))
    if any(pool.stages for pool in hardware.pools):
        _refuse("needs GPUs, such as --gpus H100:8", model=model, arg=arg, plugin=plugin, request=request, server=server)
        _simulate(traffic, SLO if slo is None else slo, hardware, times=times, config=config, output=output, as_json=as_json)
        return
    goal = None if slo is None else parse_slo(slo)
    _refuse("needs --model; a config has the args of its own models", arg=arg and not model, plugin=plugin and not model)
    with err.status("rehearsing without weights"):
        from aiprod.capacity.layouts.report import check_goal
        from aiprod.capacity.serve_config import read_served
        from aiprod.cli.sizing.layouts import find_costs, plan_cluster

        served = read_served(config)
        named = args_of_models(model or (), arg or (), plugins=plugin or ())
        costs = find_costs(
            named or list(served.config.served_args.values()),
            hardware.pools,
            families=[checked(args).make() for args in named] or list(served.families.values()),
            request=typical_request(request),
            traffic=traffic,
            server=server,
            times=None if times == TIMES else times,
            with_ranks=goal is not None,
        )
    for note in () if named else served.missing_file_notes.values():
        warn(note)
    with err.status("simulating"):
        choice = plan_cluster(costs, hardware.pools, goal=goal, traffic=traffic, knows_nodes=gpus is None)
    if output is not None:
        _write_layout(choice, served, output, keeps_stages=not named)
    _show_layout(choice, output=output, as_json=as_json)
    check_goal(choice)


def _refuse(reason: str, **options: object) -> None:
    if given := next((name for name, value in options.items() if value), None):
        raise InvalidRequestError(f"--{given} {reason}", field=given)


def _write_layout(choice: "LayoutChoice", served: "ServedConfig", output: Path, *, keeps_stages: bool) -> None:
    """Write a copy of the config with a cluster's layout, and check it. Raises AiprodError."""
    from aiprod.capacity.layouts.applications import cluster_applications
    from aiprod.capacity.layouts.report import lines_of
    from aiprod.capacity.layouts.user_configs import keep_user_configs
    from aiprod.capacity.pools import POOL_LABEL
    from aiprod.capacity.serve_config import with_models, write_config
    from deployments.config.serve_config import read_config

    layout = choice.layout
    applications = cluster_applications(layout)
    if keeps_stages:
        keep_user_configs(served.config.content["applications"], applications)
    planned = with_models(served.config.content, applications, layout.family_args, slots=layout.job_slots)
    nodes = "one GPU or one group of ranks," if layout.has_rank_groups else "one GPU"
    title = f"Written by `aiprod capacity`, for nodes with {nodes} and their pool as the label {POOL_LABEL}."
    write_config(planned, output, comment="\n".join([title, *lines_of(choice)]))
    read_config(output, elsewhere=served.missing_file_notes)


def _show_layout(choice: "LayoutChoice", *, output: Path | None, as_json: bool) -> None:
    from aiprod.capacity.layouts.report import describe_choice, lines_of

    report = describe_choice(choice)
    lines = lines_of(choice)
    if output is not None:
        report["output"] = str(output)
        lines.append(f"written: {output}")
    if as_json:
        print_json(report)
    else:
        Terminal().say_lines("\n".join(lines))


def _simulate(
    traffic: Path | None,
    slo: str,
    where: "Pools",
    *,
    times: Path,
    config: Path,
    output: Path | None,
    as_json: bool,
) -> None:
    if traffic is None:
        way_out = f"name a file with --traffic, such as {EXAMPLES / 'traffic.yaml'}, or GPUs with --gpus"
        raise InvalidRequestError(f"traffic is missing; {way_out}", field="traffic")
    with err.status("simulating"):
        from aiprod.capacity.plan import make_plan
        from aiprod.capacity.report import report_of, sizes_of
        from aiprod.capacity.serve_config import read_served, with_sizes, write_config
        from aiprod.capacity.simulation.scenario import Scenario
        from aiprod.capacity.slo import parse_slo
        from aiprod.capacity.timing.computed_times import with_estimated_times
        from aiprod.capacity.timing.times import Times
        from aiprod.capacity.traffic import Traffic
        from aiprod_components.files.written_values import read_model
        from deployments.config.serve_config import check_config, load_config

        promised = parse_slo(slo)
        workload = read_model(traffic, Traffic)
        served = read_served(config)
        known = with_estimated_times(read_model(times, Times), workload, served.families, where)
        made = make_plan(Scenario(workload, served.families, known, where, served.job_slots, served.limits), promised)
    report = report_of(made, served)
    try:
        if output is not None:
            comment = f"Written by `aiprod capacity` for the traffic {workload.name} and {slo}: {config.name} with what was planned."
            write_config(with_sizes(served, sizes_of(made), where), output, comment=comment)
            # Without its folders a config cannot be checked whole.
            (load_config if served.missing_file_notes else check_config)(output)
            report["output"] = str(output)
    finally:  # the plan holds, whatever is wrong with the config
        if as_json:
            print_json(report)
        else:
            _print(report)
    if not made.verdict.holds:
        raise AiprodError(promised.describe_miss(made.verdict.violations))


@capacity.command()
@shipped_configs(warn)
def calibrate(
    output: Annotated[Path, typer.Option("--output", "-o", help="The times file to write.")],
    result: Annotated[Path | None, typer.Option("--result", help="The JSON of a load test; its rows need the jobs' stages or ids.")] = None,
    traffic: TrafficFile = None,
    pools: Annotated[Path, typer.Option(help="Where the stages ran: a YAML file.")] = POOLS,
    config: Config = DEFAULT_CONFIG,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Measure stage times. They come from a load test and its traffic, or from the finished videos of a server."""
    from aiprod.capacity.calibration import calibrate_from_jobs, calibrate_from_result, write_times
    from aiprod.capacity.pools import Pools
    from aiprod.capacity.serve_config import read_served
    from aiprod.capacity.traffic import Traffic
    from aiprod_components.files.config_files import read_json
    from aiprod_components.files.written_values import read_model

    check_output(output)
    if (result is None) != (traffic is None):
        raise InvalidRequestError("--result and --traffic belong together: give both, or neither to read a server's videos", field="result")
    served = read_served(config)
    if result is not None and traffic is not None:
        with Client(server) as client:
            found = calibrate_from_result(
                read_json(result),
                read_model(traffic, Traffic),
                served,
                read_model(pools, Pools),
                stages_of=lambda video: client.retrieve(video).record.get("stages", []),
            )
    else:
        with Client(server) as client:
            jobs = [job.record for job, _ in zip(client.iterate(), range(MAX_JOBS), strict=False)]
        found = calibrate_from_jobs(jobs, served, source=f"{len(jobs)} videos of {client.base_url}")
    write_times(found.times, output)
    if as_json:
        print_json(
            {"output": str(output), "used": found.used_videos, "passed_over": found.skipped_videos, "times": found.times.model_dump()}
        )
    else:
        err.say(f"{output}: from {found.used_videos} videos, {found.skipped_videos} skipped")
        typer.echo(output)


def _print(report: dict[str, Any]) -> None:
    console = Terminal()
    numbers = ("replicas", "busy", "wait a video")
    stages = (
        (
            *(each[name] for name in ("family", "stage", "pool")),
            str(each["replicas"]),
            f"{each['utilisation']:.0%}",
            f"{each['wait_seconds']:.2f} s",
        )
        for each in report["stages"]
    )
    console.print(make_table(("family", "stage", "pool", *numbers), stages, numbers=numbers))
    pools = ((each["name"], each["kind"], str(each["count"]), f"${each['cost_per_hour']:.2f}") for each in report["pools"])
    console.print(make_table(("pool", "of", "count", "an hour"), pools, numbers=("count", "an hour")))
    for line in _lines(report):
        console.say(line)


def _lines(report: dict[str, Any]) -> list[str]:
    latency = ", ".join(f"{name} {seconds:.3g} s" for name, seconds in report["latency_seconds"].items())
    lines = [
        f"{report['arrivals']:,} arrivals in {report['seconds']:g} s: {latency}; {report['throughput_per_minute']:.4g} videos a minute",
        f"{report['slo']} {'holds' if report['holds'] else 'does not hold'}",
        f"${report['cost_per_hour']:.2f} an hour, ${report['cost_per_1000_videos']:.2f} for 1,000 videos",
        _breaks(report["breaks_first"]),
        *([] if report["monolith"] is None else [_monolith(report["monolith"])]),
        f"stage times: {report['sources']['times']}",
        *report["notes"],
    ]
    return [*lines, f"written: {report['output']}"] if "output" in report else lines


def _breaks(breaks: dict[str, Any]) -> str:
    if breaks["factor"] is None:
        return f"nothing breaks up to {breaks['tried_up_to']:g} times the traffic"
    return f"breaks first: {breaks['stage']}, at {breaks['factor']:.3g} times the traffic ({'; '.join(breaks['faults'])})"


def _monolith(monolith: dict[str, Any]) -> str:
    if monolith["cannot"] is not None:
        return f"monolith replicas on {monolith['accelerator']}: none; {monolith['cannot']}"
    ratio = monolith["pools_cost_of_it"]
    beside = "" if ratio is None else f"; pools cost {ratio:.2f} of that"
    return (
        f"monolith replicas on {monolith['accelerator']}: {monolith['replicas']}, "
        f"${monolith['cost_per_1000_videos']:.2f} for 1,000 videos, "
        f"p95 {monolith['latency_seconds']['p95']:.3g} s{beside}"
    )
