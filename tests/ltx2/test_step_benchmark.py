"""The benchmarks for GPUs run with tiny networks on a CPU, and count operations correctly."""

import json
from pathlib import Path

import pytest
import torch
from torch import nn
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.utils.flop_counter import FlopCounterMode

from aiprod_client.settings import VideoSettings
from aiprod_components.architectures.ltx2.denoiser import LTX2FlowStage
from aiprod_components.architectures.ltx2.options import LTX2Options
from benchmarks.gpu import block_cache, every_stage, ltx2_step
from benchmarks.gpu.ltx2_step import MODEL_23, TINY, blank, cases_of, drawn, family_of, main, step_of
from tests.ltx2 import desk
from tests.ltx2.conftest import FolderOf

CPU = torch.device("cpu")


@pytest.mark.parametrize("case", ["guided draft", "distilled draft", "refinement"])
@pytest.mark.slow
def test_operations_are_counted_as_torch_counts_them(case: str):
    family = family_of(LTX2Options(), drawn(blank({**MODEL_23, **TINY}), CPU))
    stage = LTX2FlowStage(family, transformer="transformer", device=CPU)
    (counted,) = (each for each in cases_of(family) if each.name == case)
    step = step_of(stage, counted)
    with sdpa_kernel(SDPBackend.MATH), FlopCounterMode(display=False) as counter:
        step()
    assert counted.flops == counter.get_total_flops()


def test_the_full_size_is_that_of_2_3():
    network = blank(MODEL_23)
    assert sum(weight.numel() for weight in network.parameters()) == pytest.approx(18.99e9, rel=1e-3)
    flops = {case.name: case.flops / 1e12 for case in cases_of(family_of(LTX2Options(), network))}
    assert flops["distilled draft"] == pytest.approx(109, rel=0.02) and flops["refinement"] == pytest.approx(537, rel=0.02)


@pytest.mark.slow
def test_the_tiny_one_runs_and_writes_what_it_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    blocks: list[nn.Module] = []

    def compile_later(block: nn.Module) -> None:
        """Really, it takes minutes."""
        blocks.append(block)

    monkeypatch.setattr(nn.Module, "compile", compile_later)
    assert main(["--tiny", "--repeats", "1", "--peak-tflops", "0.1", "--out", str(tmp_path / "step.json")]) == 0
    found = json.loads((tmp_path / "step.json").read_text())
    assert found["commit"] and found["hardware"] and found["versions"]["diffusers"] and found["card"] is None
    rows = {(row["precision"], row["step"], row["what"]) for row in found["steps"]}
    steps = ("guided draft", "distilled draft", "refinement")
    plain = {(precision, step, what) for precision in ("bfloat16", "float8") for step in steps for what in ("stage", "network")}
    assert rows == plain | {("bfloat16", step, f"{what}, compiled") for step in steps for what in ("stage", "network")}
    assert len(blocks) == 2 * 2 and all(row["seconds"] > 0 and row["utilisation"] > 0 for row in found["steps"])


def test_without_a_card_it_says_so(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    assert main([]) == 2 and "no CUDA device" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("card", "peak"), [("NVIDIA H100 80GB HBM3", 989.0), ("NVIDIA H100 PCIe", 756.0), ("NVIDIA L4", 121.0), ("?", None)]
)
def test_a_card_is_known_by_its_name(card: str, peak: float | None, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(torch.cuda, "get_device_name", lambda device: card)
    assert ltx2_step.peak_of(torch.device("cuda")) == peak


@pytest.mark.slow
def test_every_stage_is_timed_alone_in_batches_and_in_all(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    assert every_stage.main(["--tiny", "--repeats", "1", "--out", str(tmp_path / "stages.json")]) == 0
    found = json.loads((tmp_path / "stages.json").read_text())
    rows, goal_rows = ({row["what"]: row for row in found[key]} for key in ("rows", "goal_rows"))
    assert list(rows["denoiser: draft"]["steps_a_second_by_batch"]) == ["1", "2", "4", "8"]
    assert rows["all stages"]["seconds"] == pytest.approx(sum(row["seconds"] for row in rows.values() if "network_calls" in row))
    assert [row["network_calls"] for what, row in goal_rows.items() if what.startswith(("denoiser", "refiner"))] == [8]
    assert f"{goal_rows['all stages']['seconds']:.2f} s  (goal on one H100: at most 9.50 s)  not judged" in capsys.readouterr().out


def test_the_goal_run_of_ltx2_is_eight_passes_at_768x512_without_a_refiner():
    family = every_stage.family_for("ltx2")
    calls = {step.call.stage: step.call for step in every_stage.goal_plan(family, every_stage.GOAL_VIDEO).steps}
    video = calls["denoiser"].video
    assert (video.width, video.height, video.num_frames) == (768, 512, 121)
    assert calls["denoiser"].work(family.grid).network_calls == 8 and not {"upsampler", "refiner"} & set(calls)


@pytest.mark.parametrize(
    ("card", "seconds", "used", "met"),
    [
        ("NVIDIA H100 80GB HBM3", 9.5, 0.54, [True, False]),
        ("NVIDIA H100 80GB HBM3", 9.6, 0.55, [False, True]),
        ("NVIDIA H100 80GB HBM3", None, None, [None, None]),
        ("NVIDIA L40S", 9.0, 0.6, [None, None]),
    ],
)
def test_goals_are_judged_on_an_h100_alone(card: str, seconds: float | None, used: float | None, met: list[bool | None]):
    rows = [
        {"what": "denoiser: latents", "how": "bfloat16", "utilisation": used},
        {"what": "all stages", "how": "bfloat16", "seconds": seconds},
        {"what": "all stages", "how": "compiled", "seconds": 1.0},
    ]
    assert [goal["met"] for goal in every_stage.compare_with_goals(rows, how="bfloat16", card=card)] == met


@pytest.mark.slow
def test_a_threshold_of_the_cache_costs_quality_only_where_it_skips_blocks(folder_of: FolderOf):
    family = desk.family_of(folder_of("2.3"), variant="dev", precision="float32")
    _, careful, every = block_cache.compare(family, "rain", VideoSettings(size="64x64", num_frames=9, num_inference_steps=2), [1e-9, 1e9])
    assert (careful["psnr"], careful["sound_error"]) == (None, 0) and every["psnr"] > 0 and every["sound_error"] > 0
