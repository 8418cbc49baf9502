"""Families describe their LoRAs by the files' headers, and say why others do not fit."""

import json
import os
import shutil
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import ltx2_without_weights
from aiprod_components.errors import InvalidRequestError
from aiprod_components.lora.trained import publish
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from deployments.service.catalogue import list_models
from deployments.service.parsing.request_reader import RequestReader
from tests.support.components.families.other_weights import QKV


def write(folder: Path, name: str, *, width: int = 192, metadata: dict[str, str] | None = None, module: str = QKV) -> None:
    factors = {f"{module}.lora_A.weight": torch.zeros(2, width), f"{module}.lora_B.weight": torch.zeros(3 * width, 2)}
    save_file(factors, folder / f"{name}.safetensors", metadata=metadata)


def test_a_folder_s_loras_are_known_beside_those_of_the_weights(tmp_path: Path):
    write(tmp_path, "noir")
    write(tmp_path, "follow", metadata={"control": "canny", "downscale": "2"})
    family = make_family("miniature", loras=str(tmp_path))
    assert {"noir", "follow", "canny", "distilled"} <= family.loras.keys()
    noir, follow = family.lora("noir"), family.lora("follow")
    assert (noir.component, noir.control, noir.downscale) == ("denoiser", None, 1)
    assert (follow.component, follow.control, follow.downscale) == ("denoiser", "canny", 2)


def test_an_in_context_lora_of_ltx_2_follows_its_reference_as_it_is(tmp_path: Path):
    """Its header names no control, and its references show edges, depth or poses already."""
    write(tmp_path, "official", metadata={"reference_downscale_factor": "2.0"})
    write(tmp_path, "edges", metadata={"reference_downscale_factor": "1"})
    write(tmp_path, "ltx-2.3-22b-ic-lora-motion-track-control-ref0.5", metadata={"reference_downscale_factor": "2"})
    (tmp_path / "edges.json").write_text('{"control": "canny"}')
    family = make_family("miniature", loras=str(tmp_path))
    assert (family.lora("official").control, family.lora("official").downscale) == ("video", 2)
    assert (family.lora("edges").control, family.lora("edges").downscale) == ("canny", 1)
    assert family.lora("ltx-2.3-22b-ic-lora-motion-track-control-ref0.5").control == "tracks"


@pytest.mark.parametrize("is_trained", [False, True], ids=["given", "trained here"])
def test_a_lora_for_several_controls_has_the_name_of_each(is_trained: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    write(tmp_path, "both", metadata={"control": "video+tracks"})
    if is_trained:
        publish(tmp_path / "both.safetensors", family="miniature")
    family = make_family("miniature", loras=None if is_trained else str(tmp_path))
    video, tracks = family.lora("video"), family.lora("tracks")
    assert (video.control, tracks.control) == ("video", "tracks") and "both" not in family.loras
    assert video.path == tracks.path == family.lora(tracks.name).path, "which a stage finds by the name in a plan"


@pytest.mark.parametrize(
    ("name", "file", "reason"),
    [
        ("wide", {"width": 768}, "its attention_blocks.0.self_attention.qkv is 2304x768, the network's 576x192"),
        ("deep", {"module": "attention_blocks.9.self_attention.qkv"}, "which this network lacks"),
        ("theirs", {"metadata": {"family": "aiprod"}}, "made for family aiprod"),
        ("painter", {"metadata": {"component": "vae"}}, "it changes vae, which takes no LoRAs"),
        ("seer", {"metadata": {"control": "aura"}}, r"control is aura.*canny, flow, detail"),
        ("late", {"metadata": {"control": "canny", "component": "refiner"}}, "only stage 1 looks at one"),
        ("vague", {"metadata": {"refines": "maybe"}}, "its refines is maybe; write true or false"),
        ("tiny", {"metadata": {"downscale": "x"}}, r"downscale is x.*1, 2 or 4"),
    ],
)
def test_a_lora_of_another_family_is_refused_where_it_is_asked_for(name: str, file: dict[str, object], reason: str, tmp_path: Path):
    write(tmp_path, name, **file)  # type: ignore[arg-type]
    family = make_family("miniature", loras=str(tmp_path))
    request = parse_request({"prompt": "a ball", "loras": [{"name": name}]}, family=family)
    with pytest.raises(InvalidRequestError, match=reason) as caught:
        request.plan(family)
    assert caught.value.field == "loras"


def test_a_damaged_file_harms_nobody_who_does_not_ask_for_it(tmp_path: Path):
    (tmp_path / "cut.safetensors").write_bytes(b"\x08\0\0\0")
    family = make_family("miniature", loras=str(tmp_path))
    assert parse_request({"prompt": "a ball"}, family=family).plan(family)
    with pytest.raises(InvalidRequestError, match="not a whole safetensors file"):
        family.lora("cut")


BOTH, FIRST, SECOND = ["denoiser", "refiner"], ["denoiser"], ["refiner"]
TRAINED = {"component": "denoiser", "refines": "yes"}


@pytest.mark.parametrize(
    ("name", "header", "beside", "stages", "guess"),
    [
        ("noir", {}, {}, BOTH, None),
        ("epic_lora_undistilled", {}, {}, BOTH, None),
        ("noir", TRAINED, {}, BOTH, None),
        ("noir", {"component": "denoiser"}, {}, FIRST, None),
        ("noir", {"component": "refiner"}, {}, SECOND, None),
        ("noir", {}, {"refines": False}, FIRST, None),
        ("noir", TRAINED, {"component": "denoiser"}, FIRST, None),
        ("noir", {"component": "refiner"}, {"component": "both"}, BOTH, None),
        ("ltx-2-19b-distilled-lora-384", {}, {}, FIRST, "distilled"),
        ("turbo_4steps", {}, {}, FIRST, "distilled"),
        ("ltx-2-19b-ic-lora-detailer", {}, {}, FIRST, "in-context"),
        ("noir_for_distilled", {}, {"refines": True}, BOTH, None),
    ],
)
def test_a_lora_acts_in_both_stages_unless_something_says_otherwise(name, header, beside, stages, guess, tmp_path: Path):
    write(tmp_path, name, metadata=header)
    (tmp_path / f"{name}.json").write_text(json.dumps(beside))
    family = make_family("miniature", loras=str(tmp_path))
    request = parse_request({"prompt": "a ball", "loras": [{"name": name, "scale": 0.5}]}, family=family)
    used = {step.call.stage: use.scale for step in request.plan(family).steps for use in getattr(step.call, "loras", ())}
    assert used == dict.fromkeys(stages, 0.5) and [*family.lora(name).stages] == stages
    assert [f"says that it is {guess}" in warning for warning in request.warnings_for(family)] == [True] * bool(guess)


def test_the_list_of_models_has_the_stages_that_a_lora_fits(tmp_path: Path):
    shipped = make_family("miniature").weights
    assert shipped is not None
    weights = shutil.copytree(shipped, tmp_path / "weights", copy_function=os.symlink, ignore=shutil.ignore_patterns("refiner.*"))
    write(tmp_path, "noir")
    write(tmp_path, "wide", width=768)
    for folder, stages in ((shipped, BOTH), (weights, FIRST)):
        (model,) = list_models(RequestReader({"miniature": make_family("miniature", weights=str(folder), loras=str(tmp_path))}))["data"]
        listed = {lora["name"]: lora["stages"] for lora in model["loras"]}
        assert [listed[name] for name in ("noir", "wide", "canny", "distilled")] == [stages, [], FIRST, FIRST]


def test_other_trainers_names_are_read_but_only_pairs_of_low_rank(tmp_path: Path):
    write(tmp_path, "flat", module=f"lora_unet__orig_mod_{QKV.replace('.', '_')}")
    save_file({f"{QKV}.diff": torch.zeros(576, 192)}, tmp_path / "whole.safetensors")
    family = make_family("miniature", loras=str(tmp_path))
    assert [*family.load_lora(family.lora("flat").path).factors] == [QKV]
    assert "takes files with pairs of low rank alone" in (family.loras["whole"].fault or "")


def test_a_family_with_random_weights_takes_loras_of_its_own_shape(tmp_path: Path):
    write(tmp_path, "noir", width=768)
    write(tmp_path, "small")
    family = make_family("aiprod", weights="random", loras=str(tmp_path))
    assert family.lora("noir").fault is None
    with pytest.raises(InvalidRequestError, match="does not belong to aiprod"):
        family.lora("small")


def test_a_trained_lora_with_the_name_of_a_shipped_one_is_listed_by_its_version_and_named_where_that_is_asked_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path))
    family = make_family("miniature")
    for name in ("flow", "distilled"):
        write(tmp_path, name)
        publish(tmp_path / f"{name}.safetensors", family="miniature")
    flow, distilled = (next(lora for lora in family.loras if lora.startswith(f"{name}@")) for name in ("flow", "distilled"))
    assert (family.lora("flow").control, family.lora(flow).control, family.lora(flow).name) == ("flow", None, flow)

    def ask(name: str, pipeline: str = "ti2vid_one_stage") -> VideoRequest:
        return parse_request({"prompt": "a ball", "pipeline": pipeline, "loras": [{"name": name}]}, family=family)

    assert ask(flow).plan(family) and not ask(flow).warnings_for(family)
    assert distilled in ask("distilled").warnings_for(family)[0]
    for name, pipeline, version in (("flow", "ti2vid_one_stage", flow), ("distilled", "distilled", distilled)):
        with pytest.raises(InvalidRequestError, match=f"trained here is '{version}'"):
            ask(name, pipeline).plan(family)


def test_an_operator_learns_which_shipped_loras_the_folder_replaces(tmp_path: Path):
    write(tmp_path, "noir")
    assert make_family("miniature", loras=str(tmp_path)).warning is None
    write(tmp_path, "canny")
    assert "canny.safetensors in " in (make_family("miniature", loras=str(tmp_path)).warning or "")


def test_a_running_family_learns_of_new_loras_and_of_their_next_versions(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    family, fingerprint = make_family("miniature"), make_family("miniature").fingerprint
    assert "noir" not in family.loras
    names = list[str]()
    for scale in ("first", "second"):
        write(tmp_path, "noir", metadata={"take": scale})
        publish(tmp_path / "noir.safetensors", family="miniature")
        names.append(family.lora("noir").name)
    assert len(set(names)) == 2 and [family.lora(name).name for name in names] == names  # a video that was planned with the first keeps it
    assert make_family("miniature").fingerprint == fingerprint  # so that replicas that start later belong to the others
    publish(tmp_path / "noir.safetensors", family="ltx2")
    assert "noir" not in ltx2_without_weights("2.3", "dev").loras  # which plans, and reads no weights
    (tmp_path / "data/loras/secret@1.safetensors").write_bytes((tmp_path / "noir.safetensors").read_bytes())
    with pytest.raises(InvalidRequestError, match="unknown to miniature"):
        family.lora("../secret@1")
