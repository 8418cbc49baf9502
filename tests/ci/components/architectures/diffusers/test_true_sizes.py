"""Folders at their published widths are accepted, planned, priced and rehearsed, and what `aiprod fit` says agrees with arithmetic."""

import json
import math
import re
import sys
from functools import cache
from pathlib import Path
from statistics import median
from typing import Any

import pytest
import torch
import torch.nn.functional as F
from typer.testing import CliRunner

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.memory.host_memory import offloaded_bytes
from aiprod.capacity.memory.placed_stages import divides_tokens
from aiprod.capacity.pools import Pools
from aiprod.capacity.rehearsal import meter
from aiprod.capacity.rehearsal.meter import Meter
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds, cut_after
from aiprod.capacity.sample_requests import default_request, smallest_request
from aiprod.capacity.timing.computed_times import with_estimated_times
from aiprod.capacity.timing.exchanges import parallelism_of
from aiprod.cli.main import app
from aiprod.cli.serving.planned_start import MAX_WORKING_BYTES
from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf.placement import blocks_of
from aiprod_components.families.weight_sizes import arriving_bytes
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.models.configs import shapes_in
from aiprod_components.pipelines import parse_request
from deployments.jobs.work import task_graph_of
from testbed.instruments import fitting_configs, process_memory, true_size
from testbed.instruments.published_times import PUBLISHED
from testbed.instruments.stage_costs import recorded
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from testbed.models.true_sizes import NAMED, write_true_model
from tests.support.aiprod.capacity.settings import times, traffic
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.graph import ROOT
from tests.support.parameters import slow_but

QUICK = ("wan2.1-1.3b", "flux.2-klein-4b", "wan-2.1-i2v", "fastwan")
UNNAMED = [name for name in MODELS | VARIANTS if name not in {tiny for tiny, _ in NAMED.values()}]
STATED = json.loads((ROOT / "benchmarks/results/true_size.json").read_text(encoding="utf-8"))
COMPUTED = json.loads((ROOT / "benchmarks/results/true_size_published.json").read_text(encoding="utf-8"))
TEXT = 512  # tokens of Wan's prompts
# From the configs of Wan's repositories: width, feed-forward, blocks; and the tokens of the default video.
WAN = {
    "wan2.1-1.3b": (1536, 8960, 30, 21 * 30 * 52),
    "wan2.1-14b": (5120, 13_824, 40, 21 * 30 * 52),
    "wan2.2-5b": (3072, 14_336, 30, 31 * 22 * 40),
}
# The most that an H100 may compute for a video, as a share of its seconds with diffusers' own networks.
GOALS = {"5b": 0.66, "fastwan": 0.32, "a14b": 0.71, "ltx": 0.63}


@pytest.fixture(scope="module")
def true_folder(folder_of: FolderOf, tmp_path_factory: pytest.TempPathFactory) -> FolderOf:
    return cache(lambda name: write_true_model(name, tmp_path_factory.mktemp("true") / name, tiny=folder_of))


def needs_of(folder: Path) -> dict[str, StageNeeds]:
    return fitting_configs.rehearse_default(folder)[1].stages


def fit(folder: Path, *arguments: str) -> dict[str, Any]:
    """Return what `aiprod fit` says, by stage."""
    ended = CliRunner().invoke(app, ["fit", "it", "--weights", str(folder), *arguments, "--json"])
    assert ended.stdout, ended.stderr
    return {each["stage"]: each for each in json.loads(ended.stdout)["stages"]}


def test_every_short_name_has_a_true_size():
    assert NAMED.keys() == {name for name, each in CATALOGUE.items() if each.architecture is None}


@pytest.mark.parametrize("name", slow_but([*NAMED, *UNNAMED], *QUICK))
def test_a_true_model_is_accepted_planned_priced_and_rehearsed(name: str, true_folder: FolderOf):
    family = make_family("it", weights=str(true_folder(name)))
    plan, needs = default_request(family).plan(family), needs_of(true_folder(name))
    assert all(task.units > 0 and needs[task.stage].seconds(find_gpu("H100")) > 0 for task in task_graph_of(plan).tasks)
    for stage, each in needs.items():
        on_disk = sum(file.stat().st_size for part in family.networks_of(stage) for file in true_folder(name).glob(f"{part}/*.safetensors"))
        minimum = 0.4 if stage.startswith("vae") else 0.99  # of Wan's VAE, each stage keeps only its half
        assert on_disk * minimum < each.weight_bytes < (2 if stage.startswith("vae") else 1.15) * on_disk + 0.3e9, (
            stage
        )  # some are in float32
    assert needs["vae_decoder"].working_bytes > 3 * 2 * family.video.pixels  # the frames themselves
    variants = fitting_configs.default_costs(true_folder(name)).models[0].variants
    stages = variants[0].stages
    assert max(each.ways[-1].working for each in stages.values()) < MAX_WORKING_BYTES
    for stage, kept in recorded(name).models[0].variants[0].stages.items() if name in NAMED else ():
        now, then = ((each.min_bytes, each.ways[0].seconds["H100"]) for each in (stages[stage], kept))
        assert now == pytest.approx(then, rel=0.05), f"run python -m benchmarks.sizing.stage_costs --models {name}"
    if name in NAMED:
        now, then = ([each.stages["denoiser"].weight_bytes for each in listed] for listed in (variants, recorded(name).models[0].variants))
        assert now == pytest.approx(then, rel=0.05), f"run python -m benchmarks.sizing.stage_costs --models {name}"


@pytest.mark.parametrize("name", one_of_each_class("wan-2.1-i2v", turn=1))
def test_the_smallest_video_of_every_class_is_rehearsed(name: str, folder_of: FolderOf):
    family = make_family("it", weights=str(folder_of(name)))
    assert Rehearsal(family, smallest_request(family).plan(family)).stages["denoiser"].working_bytes > 0


@pytest.mark.parametrize("name", slow_but([*GOALS, "aiprod"], *QUICK))
def test_a_video_takes_the_work_that_the_docs_state(name: str, true_folder: FolderOf):
    counted = true_size.figures_of(*true_size.rehearse_workload(true_size.WORKLOADS[name], true_folder))
    stated = STATED[name]["default"]
    assert counted == pytest.approx(stated, rel=0.02), f"run python -m benchmarks.sizing.true_size {name} --write"


@pytest.mark.parametrize("name", GOALS)
def test_the_stated_seconds_meet_their_goal(name: str):
    stated = STATED[name]
    assert stated["default"]["card_seconds"] <= GOALS[name] * stated["reference"]["card_seconds"]


@pytest.mark.slow
def test_fastwan_14b_makes_720p_in_half_the_seconds_of_dense_attention(true_folder: FolderOf):
    workload = true_size.Workload("", "fastwan2.1-t2v-14b", {"width": 1280, "height": 720, "num_frames": 81})
    sparse, dense = (true_size.count(workload, true_folder, **options).values() for options in ({}, {"sparsity": 0}))
    assert sum(step.seconds(true_size.CARD) for step in sparse) <= 0.5 * sum(step.seconds(true_size.CARD) for step in dense)


@pytest.mark.slow
@pytest.mark.parametrize(("card", "seconds"), [("H100", 0.75), ("RTX 4090", 4.75)])
def test_a_step_on_eight_gpus_computes_to_about_the_seconds_in_lightx2vs_readme(card: str, seconds: float, true_folder: FolderOf):
    published = PUBLISHED["lightx2v-step"]
    rehearsal, family = true_size.rehearse_workload(true_size.Workload("", published.model, published.fields), true_folder)
    (step,) = [each for each in rehearsal.plan.steps if each.name == published.step]
    computed = parallelism_of(family).seconds(step.call, rehearsal.plan.work_of(step), rehearsal.steps[step.name], find_gpu(card), ranks=8)
    assert seconds / (published.share * computed) == pytest.approx(1, abs=0.25)


@pytest.mark.parametrize("group", ["fitted", "held out"])
def test_the_stated_seconds_agree_with_those_of_tuned_servers(group: str):
    ratios = [each.seconds / COMPUTED[name] for name, each in PUBLISHED.items() if each.group == group]
    assert median(ratios) == pytest.approx(1, abs=0.1)
    assert ratios == pytest.approx([1] * len(ratios), abs=0.25)


@pytest.mark.parametrize(("figure", "least"), [("card_seconds", 1.5), ("seconds", 1.2)])
def test_aiprod_is_stated_to_be_faster_than_ltx2(figure: str, least: float):
    assert STATED["ltx-like"]["default"][figure] >= least * STATED["aiprod"]["default"][figure]


@pytest.mark.parametrize("name", slow_but(WAN, *QUICK))
def test_a_denoiser_takes_the_work_and_the_memory_that_its_widths_say(name: str, true_folder: FolderOf):
    (width, inner, blocks, tokens), needs = WAN[name], needs_of(true_folder(name))["denoiser"]
    layers = 2 * tokens * (6 * width**2 + 2 * width * inner) + 2 * TEXT * 2 * width**2
    attention = 4 * tokens * (tokens + TEXT) * width
    assert needs.flops == pytest.approx(50 * 2 * blocks * (layers + attention), rel=0.02)
    # The feed-forward has its inner layer before and after the activation.
    # Beside these, a block holds a few copies of the tokens.
    minimum = 2 * tokens * inner * 2
    assert minimum < needs.working_bytes < minimum + 7 * tokens * width * 4


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan2.1-1.3b", "ltx2", "aiprod"])
def test_the_cache_counts_with_what_it_remembers_and_all_blocks(name: str, true_folder: FolderOf):
    def denoiser(*more: str) -> dict[str, Any]:
        model = ["it", "--weights", str(true_folder(name))] if name in WAN else [f"{name}/ti2vid_one_stage"]
        said = json.loads(CliRunner().invoke(app, ["fit", *model, "--card", "H200", *more, "--json"]).stdout)
        return next(each for each in said["stages"] if each["stage"] == "denoiser")

    plain, cached = denoiser(), denoiser("--arg", "cache=0.1")
    # Without the cache, one of LTX-2's four passes takes 28 of its 48 blocks from another.
    unshared = 4 * 48 / (4 * 48 - 28) if name == "ltx2" else 1
    assert cached["tflop"] == pytest.approx(unshared * plain["tflop"], rel=0.01) and cached["peak_gb"] > plain["peak_gb"]
    if name in WAN:
        # Two tensors for each of two passes, of the last step and of this one. The last tensor is made after the peak, and the first
        # block's result is held instead.
        width, _, _, tokens = WAN[name]
        assert cached["peak_gb"] - plain["peak_gb"] == pytest.approx(2 * 2 * 2 * tokens * width * 2 / 1e9, rel=0.15)


@pytest.mark.slow
def test_hunyuans_mask_takes_no_square_memory(true_folder: FolderOf):
    tokens = 31 * 45 * 80
    assert needs_of(true_folder("hunyuan1.5-720p"))["denoiser"].working_bytes < tokens**2  # one byte for each pair


@pytest.mark.parametrize(("mask", "bytes_a_pair"), [(None, 0), (torch.bfloat16, 2), (torch.bool, 1 + 2)])
def test_attention_takes_its_result_and_a_copy_of_a_boolean_mask(mask: torch.dtype | None, bytes_a_pair: int):
    tokens = WAN["wan2.2-5b"][3]
    with torch.inference_mode(), Meter() as counted:
        q = torch.empty(1, 24, tokens, 128, dtype=torch.bfloat16, device="meta")
        F.scaled_dot_product_attention(q, q, q, attn_mask=mask and torch.empty(tokens, tokens, dtype=mask, device="meta"))
    assert counted.peak_bytes == 2 * tokens * 3072 * 2 + bytes_a_pair * tokens**2


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan-2.2-5b", "wan-vace", "cogvideox", "mochi", "ltx-video-0.9.1"])
def test_what_is_counted_again_takes_as_much_as_what_is_run_again(name: str, folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch):
    family = make_family("it", weights=str(folder_of(name)), tiling="always")
    request = {"prompt": "waves", "width": 448, "height": 64, "num_frames": family.grid.frames_in(4)}
    plan = parse_request(request, family=family).plan(family)
    repeated = Rehearsal(family, plan).steps
    monkeypatch.setattr(meter, "_key_of", lambda _: object())
    for step, run in Rehearsal(family, plan).steps.items():
        assert repeated[step].peak_bytes == pytest.approx(run.peak_bytes, rel=0.01) and repeated[step].flops == run.flops, step


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_process_takes_the_memory_that_was_rehearsed(folder_of: FolderOf, tmp_path: Path):
    folder = write_true_model("wan2.1-1.3b", tmp_path / "true", tiny=folder_of, num_layers=2)
    row = process_memory.compare(folder, "denoiser", width=320, height=192, num_frames=17)
    assert row["rehearsed"] == pytest.approx(row["taken"], rel=0.2)  # a process has the workspaces of its kernels too


@pytest.mark.slow
def test_two_transformers_count_together_or_each_in_its_pool(true_folder: FolderOf):
    whole, split = (fit(true_folder("wan2.2-t2v"), "--frames", "5", *more) for more in ((), ("--arg", "split=true")))
    assert whole["denoiser"]["weights_gb"] == pytest.approx(2 * 2 * 14.29, rel=0.01)
    assert split["denoiser"]["weights_gb"] == split["denoiser_2"]["weights_gb"] == pytest.approx(2 * 14.29, rel=0.01)
    # With shift 12, 26 of the 40 steps are above the boundary.
    shares = [split[stage]["tflop"] / whole["denoiser"]["tflop"] for stage in ("denoiser", "denoiser_2")]
    assert shares == pytest.approx([26 / 40, 14 / 40], rel=0.01)


def test_the_planner_computes_the_times_of_both_pools(folder_of: FolderOf):
    family = make_family("it", weights=str(folder_of("wan-2.2-a14b")), split=True)
    stages = {stage: {"gpus": 1} for stage in ("text_encoder", "denoiser", "denoiser_2", "vae_decoder")}
    pools = Pools.model_validate({"pools": [{"name": "all", "accelerator": "H100", "price_per_hour": 3, "stages": stages}]})
    asked = traffic(request={"model": "it", "size": "32x32", "num_frames": 1})
    assert with_estimated_times(times(), asked, {"it": family}, pools).stages["it"].keys() == stages.keys()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan-2.1-i2v", "wan-flf2v", "wan-vace"])
def test_a_model_that_needs_images_gets_them(name: str, folder_of: FolderOf):
    assert fit(folder_of(name), "--size", "256x256", "--frames", "5")["vae_encoder"]["tflop"] > 0


@pytest.mark.slow
def test_a_model_that_may_take_an_image_gets_it_on_request(folder_of: FolderOf):
    without, given = (fit(folder_of("wan-2.2-5b"), "--size", "512x512", "--frames", "1", *more) for more in ((), ("--picture",)))
    assert without["vae_encoder"]["tflop"] == 0 < given["vae_encoder"]["tflop"]


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["bfloat16", "float8"])
def test_a_gguf_file_counts_with_its_size(precision: str, true_folder: FolderOf, tmp_path: Path):
    with (file := tmp_path / "q4.gguf").open("wb") as opened:
        opened.truncate(983_000_000)
    said = fit(true_folder("wan2.1-1.3b"), "--frames", "1", "--arg", f"transformer={file}", "--arg", f"precision={precision}")
    assert said["denoiser"]["weights_gb"] == pytest.approx(0.983, abs=0.005)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "card", "given", "advised"),
    [
        ("wan2.2-t2v", "24GB", (), ["offload: group", "precision: float8 and split: true"]),
        ("wan2.2-t2v", "48GB", ("compile=true",), ["precision: float8_products", "split: true"]),
        ("wan2.1-14b", "24GB", ("cache=0.1",), ["precision: float8"]),
        ("cogvideox-5b", "15GB", (), ["precision: float8", "offload: group"]),
    ],
)
def test_advice_is_an_option_that_the_model_takes_and_that_makes_it_fit(
    name: str, card: str, given: tuple[str, ...], advised: list[str], true_folder: FolderOf
):
    def said(*args: str) -> dict[str, Any]:
        return fit(true_folder(name), "--card", card, *(word for each in (*given, *args) for word in ("--arg", each)))

    options = [(stage, way.partition(" (")[0]) for stage, each in said().items() for way in each["ways_out"] if ": " in way]
    assert [way for _, way in options] == advised
    for stage, way in options:
        assert said(*map("=".join, re.findall(r"(\w+): (\w+)", way)))[stage]["fits"], way


@pytest.mark.slow
def test_ranks_are_advised_only_where_they_divide_the_video(true_folder: FolderOf):
    def counts(name: str, stage: str = "denoiser", **options: Any) -> list[int]:
        family = make_family("it", weights=str(true_folder(name)), **options)
        return [count for count in (2, 4, 8) if divides_tokens(family, stage, ranks=count)]

    assert counts("wan2.1-14b") == [2, 4, 8] and counts("wan2.1-1.3b") == [2, 4]  # of 40 and 12 heads
    assert counts("wan2.1-14b", parallel="guidance") == counts("wan2.1-14b", "vae_decoder") == counts("hunyuan1.5-480p") == []


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan2.2-5b", "wan2.1-14b"])
def test_offloading_is_counted_with_two_pinned_blocks(name: str, true_folder: FolderOf):
    family: Any = make_family("it", weights=str(true_folder(name)), offload="group")
    block = next(iter(blocks_of(family.outline("transformer")).values()))
    pinned = 2 * sum(1 << (weight.nbytes - 1).bit_length() for weight in block.parameters())
    weights = Rehearsal(family, cut_after(default_request(family).plan(family), ())).needs_of("denoiser").weight_bytes
    said = fit(true_folder(name), "--frames", "1", "--arg", "offload=group")["denoiser"]
    assert weights + pinned < said["main_memory_gb"] * 1e9 == pytest.approx(offloaded_bytes("denoiser", weights), rel=0.001)
    assert said["peak_gb"] < said["weights_gb"] / 4


@pytest.mark.slow
@pytest.mark.parametrize("name", fitting_configs.MODELS)
def test_the_table_of_configs_is_current(name: str, true_folder: FolderOf):
    row, page = fitting_configs.row_of(true_folder(name)), (ROOT / "docs/models/memory.md").read_text(encoding="utf-8")
    named = re.findall(rf"^\| (.*) \| {re.escape(row)} \|$", page, re.MULTILINE)
    assert f"`{name}`" in "".join(named), f"{name} has {row}; run python -m benchmarks.sizing.fitting_configs"


@pytest.mark.slow
def test_a_short_wan_video_takes_no_more_to_decode_than_the_default_one(true_folder: FolderOf):
    short, default = (fit(true_folder("wan2.2-5b"), *more)["vae_decoder"]["peak_gb"] for more in (("--frames", "9"), ()))
    assert short <= default


@pytest.mark.parametrize("name", slow_but(["wan2.1-1.3b", "wan2.2-5b", "turbowan2.1-t2v-14b", "wan2.1-flf2v"], "wan2.1-1.3b"))
def test_an_offloaded_wan_has_two_blocks_and_the_layers_around_them_on_its_gpu(name: str, true_folder: FolderOf):
    family = make_family("it", weights=str(true_folder(name)), offload="group")
    shapes = shapes_in(next(true_folder(name).glob("transformer/*.safetensors")))
    on_gpu = [shape for key, shape in shapes.items() if key.startswith(("blocks.0.", "blocks.1.")) or not key.startswith("blocks.")]
    assert arriving_bytes(family, "denoiser") == pytest.approx(2 * sum(map(math.prod, on_gpu)), rel=0.05)
