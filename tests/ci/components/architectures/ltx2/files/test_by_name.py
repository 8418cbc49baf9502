"""LTX-2 is served by its short names, with the parts that are published apart from its folders."""

import json
import shutil

import pytest
from safetensors.torch import load_file, save_file

from aiprod.cli.models.named_models import family_args
from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.stages import make_stage
from deployments.config.settings import FamilyArgs
from tests.support.commands import aiprod, weights_in
from tests.support.hub import running_hub
from tests.support.small_videos import CPU, plan_small_video

GUIDED, DISTILLED = "diffusers/LTX-2.3-Diffusers", "diffusers/LTX-2.3-Distilled-Diffusers"
UPSAMPLER, LORA = "dg845/LTX-2.3-Spatial-Upsampler-Diffusers", "ltx-2.3-22b-distilled-lora-384-1.1.safetensors"
WEIGHTS = "diffusion_pytorch_model.safetensors"


def publish_23(hub, folder, place):
    """Publish a tiny folder as 2.3 is published: upsampler and distilled LoRA lie in repositories of their own."""
    guided = shutil.copytree(folder, place / "guided")
    shutil.move(guided / "latent_upsampler", place / "upsampler/latent_upsampler")
    distilled = shutil.copytree(guided, place / "distilled")
    scheduler = distilled / "scheduler/scheduler_config.json"
    scheduler.write_text(json.dumps(json.loads(scheduler.read_text()) | {"use_dynamic_shifting": False}))
    (place / "files").mkdir()
    shutil.copy(folder.parent / "loras/distilled.safetensors", place / "files" / LORA)
    (place / "files/whole.safetensors").write_bytes(b"large")
    for repository, name in ((GUIDED, "guided"), (DISTILLED, "distilled"), (UPSAMPLER, "upsampler"), ("Lightricks/LTX-2.3", "files")):
        hub.publish(repository, place / name)


@pytest.fixture
def hub(folder_of, tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as running:
        publish_23(running, folder_of("2.3"), tmp_path)
        yield running


def refined(family):
    return run_plan(plan_small_video(family, pipeline="ti2vid_two_stages"), stages=LocalStages(family, device=CPU)).frames_digest


@pytest.mark.slow
def test_a_short_name_refines_as_the_folder_that_has_all_parts(hub, folder_of):
    family = FamilyArgs(name="ltx2.3", precision="float32").pinned().make()
    fingerprint = family.fingerprint
    assert (family.name, family.warning) == ("ltx2.3", None) and plan_small_video(family) and not weights_in(hub.sent)
    make_stage("upsampler", family, device=CPU)
    assert weights_in(hub.sent) == [f"latent_upsampler/{WEIGHTS}", f"vae/{WEIGHTS}"]  # the latter has the statistics of latents
    whole = make_family("ltx2", weights=str(folder_of("2.3")), loras=str(folder_of("2.3").parent / "loras"), precision="float32")
    assert refined(family) == refined(whole) and make_family("ltx2.3", precision="float32").fingerprint == fingerprint


def test_every_part_is_pinned_whatever_the_model_is_called(hub):
    for args, name in ((family_args(GUIDED, None), "ltx2.3"), (family_args("ltx2", "ltx2.3"), "ltx2"), (family_args("my", GUIDED), "my")):
        assert args.keys() == {"name", "weights", "upsampler", "distilled_lora"} and make_family(**args).name == name
        assert all("@" in value for key, value in args.items() if key != "name")


@pytest.mark.parametrize(("name", "version"), [("ltx2.3-distilled", None), ("ltx2.3", None), ("ltx2.0", "2.0"), ("ltx2.5", "2.5")])
@pytest.mark.slow
def test_what_is_pulled_refines_without_more(name, version, hub, folder_of, tmp_path):
    if version is not None:
        folder = shutil.copytree(folder_of(version), tmp_path / version)
        shutil.copy(folder_of(version).parent / "loras/distilled.safetensors", folder / "ltx-2-19b-distilled-lora-384.safetensors")
        hub.publish({"2.0": "Lightricks/LTX-2", "2.5": "Lightricks/LTX-2.5-Diffusers"}[version], folder)
    assert aiprod("pull", name).stderr.endswith(f"serve it with: aiprod serve {name}\n")
    pulled = [*hub.sent]
    assert refined(make_family(name, precision="float32")) and hub.sent == pulled
    assert not [file for file in weights_in(pulled) if file.startswith(("whole", "transformer_full", "diffusion_decoder"))]


def test_parts_that_are_here_complete_a_folder_and_count_by_their_content(hub, tmp_path):
    def made(place):
        parts = {"upsampler": str(place / "upsampler"), "distilled_lora": str(place / "files" / LORA)}
        return make_family("ltx2", weights=str(tmp_path / "guided"), **parts)

    for name in ("upsampler", "files"):
        shutil.copytree(tmp_path / name, tmp_path / "copy" / name)
    assert made(tmp_path).warning is None and made(tmp_path).fingerprint == made(tmp_path / "copy").fingerprint
    file = tmp_path / "copy/upsampler/latent_upsampler" / WEIGHTS
    save_file({key: 2 * weight for key, weight in load_file(file).items()}, file)
    assert made(tmp_path).fingerprint != made(tmp_path / "copy").fingerprint


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ({"upsampler": GUIDED}, "no latent_upsampler/config.json"),
        ({"upsampler": "/absent"}, "/absent has no latent_upsampler/config.json"),
        ({"distilled_lora": "Lightricks/LTX-2.3"}, "no .safetensors file.*ORG/NAME/FILE"),
        ({"distilled_lora": "/absent.safetensors"}, "distilled_lora /absent.safetensors is no .safetensors file"),
    ],
)
def test_a_wrong_part_is_refused(args, message, hub):
    with pytest.raises(CheckpointError, match=message):
        make_family("ltx2.3", **args)
