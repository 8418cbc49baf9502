"""What `aiprod doctor --gpu` measures, as far as a CPU shows it. tests/cuda runs the rest."""

import json
import os
from dataclasses import asdict

import pytest
import torch
from typer.testing import CliRunner

from aiprod.cli.gpu_check.checks import Checker
from aiprod.cli.gpu_check.context import CannotRunError
from aiprod.cli.gpu_check.large_kernels import COMPARED_TOKENS, TRUE_WIDTHS, take_samples
from aiprod.cli.gpu_check.model_checks import compare_frames
from aiprod.cli.gpu_check.named_model import NamedModel
from aiprod.cli.main import app
from aiprod_components.kernels import fused
from tests.support.plugins import example

__all__ = ["example"]

TOKENS = 5 * COMPARED_TOKENS


@pytest.mark.slow
def test_a_named_model_is_timed_profiled_and_compared_with_its_reference(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", {**os.environ, "AIPROD_DEVICE": "cpu"})  # to which it adds a replica's variables
    checker = Checker(tmp_path, 0, NamedModel({"name": "miniature"}, {"pipeline": "distilled", "num_frames": 9}))
    speeds, *results = (checker.run(name) for name in checker.names())
    assert speeds.verdict == "skipped"
    assert [each.verdict for each in results] == ["passed"] * 5, [each.details or each.reason for each in results]
    _, warm, length, kernels, frames = (json.loads(json.dumps(asdict(each), allow_nan=False))["figures"] for each in results)
    assert all(step["seconds"] > 0 and "working_gb" in step["computed"] for step in warm["steps"].values())
    assert min(length["first_seconds"], length["second_seconds"]) > 0
    assert kernels["steps"].keys() == warm["steps"].keys() and kernels["steps"]["video"]["kernels"]
    assert frames["psnr"] is None or frames["psnr"] > 40


@pytest.mark.slow
def test_a_plugins_stage_is_timed_and_the_frames_before_it_are_compared(example, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "environ", {**os.environ, "AIPROD_DEVICE": "cpu"})
    request = {"pipeline": "distilled", "num_frames": 9, "enlarge": 2}
    checker = Checker(tmp_path, 0, NamedModel({"name": "miniature", "plugins": example}, request))
    cold, frames = (checker.run(name) for name in checker.names() if name.endswith(("cold video", "frames")))
    assert (cold.verdict, frames.verdict) == ("passed", "passed"), (cold, frames)
    assert cold.figures["steps"]["enlarger"]["seconds"] > 0


@pytest.mark.parametrize("name", fused.all_kernels())
def test_a_kernels_samples_are_the_results_of_sampled_tokens(name):
    """Otherwise a right kernel would fail on a card."""
    kernel = fused.all_kernels()[name]
    generator = torch.Generator().manual_seed(0)
    trials = [kernel.variants[0]]
    if TRUE_WIDTHS.get(kernel, {}).keys() & {"Wan 5B", "H3"}:  # the frames of true size take too long
        trials += [trial for trial, _ in TRUE_WIDTHS[kernel].values()]
    for trial in trials:
        given = trial(lambda *sizes: torch.randn(sizes, generator=generator), TOKENS)
        expected = kernel.plain(*take_samples(given, TOKENS))
        torch.testing.assert_close(take_samples(kernel.plain(*given), TOKENS), expected)


def test_no_tensor_of_true_size_has_its_number_of_tokens_twice():
    for cases in TRUE_WIDTHS.values():
        for trial, count in cases.values():
            given = trial(lambda *sizes: torch.empty(sizes, device="meta"), count)
            assert count % COMPARED_TOKENS == 0 and given[0].shape.count(count) == 1


def test_frames_are_judged_by_their_psnr_unless_they_are_flat():
    frames = torch.randint(200, (3, 8, 8, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    close, far = compare_frames(frames, frames + 1), compare_frames(frames, frames + 50)
    assert (close.figures["psnr"], close.error) == (48.1, None)
    assert "PSNR 14.2 dB" in far.error
    with pytest.raises(CannotRunError, match="too flat to tell"):
        compare_frames(frames // 100, frames // 100)


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--model miniature", "--model needs --gpu"),
        ("--gpu --arg precision=float8", "--arg needs --model"),
        ("--gpu --model miniature --request num_frames=-1", "num_frames"),
        ("--gpu --model ./missing", "is not a folder"),
    ],
)
def test_a_wrong_model_or_request_is_refused_before_any_check(options, said, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    ended = CliRunner().invoke(app, ["doctor", *options.split()])
    assert ended.exit_code == 2 and said in " ".join(ended.output.split())
    assert not list(tmp_path.iterdir())
