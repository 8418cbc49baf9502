"""AIPROD's own denoiser skips the passes that its plans say, and `aiprod calibrate` makes the tables for that."""

from dataclasses import replace

import pytest
import torch
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.denoiser import Denoiser
from aiprod_components.calls import Guidance, Sampling
from aiprod_components.calls.skips import Skips
from aiprod_components.families.magnitudes import read_tables
from aiprod_components.local import NoProgress
from tests.support.components.stages.calls import some_call
from tests.support.skipping import replacing_results, table_of, write_tables

FAMILY = make_family("miniature").without_audio()
EXACT = replace(some_call(), sampling=Sampling((0.9, 0.8, 0.7, 0.6, 0.0), Guidance(3.0), 1))


def with_skips(conditional, unconditional, **sampling):
    return replace(EXACT, sampling=replace(EXACT.sampling, skips=Skips(conditional, unconditional), **sampling))


@pytest.fixture(scope="module")
def denoiser():
    return Denoiser(FAMILY, device=torch.device("cpu"))


def test_a_skipped_pass_adds_the_last_residual(denoiser):
    backbone = denoiser._network._backbone
    with replacing_results(backbone.attention_blocks[0], backbone.convolution_blocks[-1], ["c--c"], streams={0: ""}):
        expected = denoiser.run(EXACT, NoProgress())
    assert torch.equal(denoiser.run(with_skips((1, 2), (1, 2)), NoProgress()).video, expected.video)


def test_the_price_counts_the_computed_passes_also_where_guidance_begins_late(denoiser):
    call = with_skips((1, 2), (2, 3), guidance=Guidance(3.0, stg_scale=1.0, stg_blocks=(1,), interval=(0.0, 0.85)))
    rows = []
    with denoiser._network._backbone.attention_blocks[0].register_forward_hook(lambda _, __, made: rows.append(len(made))):
        denoiser.run(call, NoProgress())
    assert rows == [1, 2, 2]
    assert call.work(FAMILY.grid).network_calls == 5


def test_the_command_replaces_the_table_of_its_sampling_and_keeps_the_others(tmp_path):
    file, other = tmp_path / "tables.json", table_of("c-c")
    write_tables(file, table_of("ccc", "ccc"), other)
    options = ["--steps", "3", "--frames", "1", "--threshold", "9", "--retention", "0", "-o", str(file)]
    result = CliRunner().invoke(app, ["calibrate", "a red ball", "a blue square", *options])
    assert result.exit_code == 0 and "skips 4 of 6 passes" in result.output
    kept, made = read_tables(file)
    assert kept == other and (made.steps, made.threshold, made.is_guided) == (3, 9, True)


@pytest.mark.parametrize(
    ("options", "said"),
    [(["--set", "sampler=heun"], "sampler heun"), (["--guidance-interval", "0", "0.5"], "all steps"), (["--steps", "1"], "2 or more")],
)
def test_the_command_refuses_what_no_table_would_serve(options, said, tmp_path):
    result = CliRunner().invoke(app, ["calibrate", "a red ball", *options, "-o", str(tmp_path / "tables.json")])
    assert result.exit_code and said in result.output and not list(tmp_path.iterdir())
