"""A folder that cannot be served is refused at start, with the file at fault and the way out; requests, with their field."""

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.kinds import WAN_NEGATIVE
from aiprod_components.errors import AiprodError, InvalidRequestError
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import Body, parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import image_url, picture
from tests.support.components.architectures.diffusers.damage import with_json
from tests.support.components.architectures.diffusers.fixtures import FolderOf


def without(pattern: str) -> Callable[[Path], None]:
    """As a download leaves a folder that broke off, or that a gated repository refused."""

    def take(folder: Path) -> None:
        for path in folder.glob(pattern):
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    return take


def cut_off(folder: Path) -> None:
    file = folder / "transformer/diffusion_pytorch_model.safetensors"
    file.write_bytes(file.read_bytes()[:-100])
    os.utime(file, (1, 1))  # or it may still be being copied


def half_there(folder: Path) -> None:
    """As a download leaves weights in several files when it broke off between two."""
    whole = folder / "transformer/diffusion_pytorch_model.safetensors"
    whole.rename(folder / "transformer/diffusion_pytorch_model-1.safetensors")
    files = {"proj_out.bias": "diffusion_pytorch_model-1.safetensors", "proj_out.weight": "diffusion_pytorch_model-2.safetensors"}
    whole.with_name(f"{whole.name}.index.json").write_text(json.dumps({"metadata": {}, "weight_map": files}))


DAMAGES: dict[str, tuple[Callable[[Path], None], str]] = {
    "of an untuned pipeline for images": (with_json(model_index={"_class_name": "SanaPipeline"}), "SanaPipeline.*makes no video"),
    "with a pipeline of its own": (
        with_json(model_index={"_class_name": ["my.py", "Mine"]}),
        "names code of its own .*, which is never",
    ),
    "with a part of its own": (
        with_json(model_index={"vae": ["my_vae", "VAE"]}),
        "code is only taken from diffusers and",
    ),
    "with code behind a config": (with_json(vae__config={"auto_map": {"AutoModel": "my.VAE"}}), "vae/config.json names code of its own"),
    "without its index": (without("model_index.json"), "no model_index.json"),
    "without a part": (without("vae"), "no folder vae"),
    "half downloaded": (without("transformer/*.safetensors"), "transformer has no .safetensors.*terms"),
    "half of its weights there": (
        half_there,
        "transformer/diffusion_pytorch_model-2.safetensors is missing, which diffusion_pytorch_model.safetensors.index.json names; fetch",
    ),
    "cut off": (cut_off, "transformer/diffusion_pytorch_model.safetensors is damaged"),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_folder_that_cannot_be_served_is_refused_with_the_way_out(damage: str, folder_of: FolderOf, tmp_path: Path) -> None:
    harm, message = DAMAGES[damage]
    harm(folder := shutil.copytree(folder_of("wan-2.1"), tmp_path / "Wan"))
    with pytest.raises(AiprodError, match=message):
        make_family("wan", weights=str(folder))


def test_a_part_that_is_newer_than_diffusers_is_refused_by_its_stage(folder_of: FolderOf, tmp_path: Path) -> None:
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "Wan")
    with_json(model_index={"vae": ["diffusers", "AutoencoderKLNext"]})(folder)
    family = make_family("wan", weights=str(folder))
    with pytest.raises(AiprodError, match=r"vae as AutoencoderKLNext.*update"):
        make_stage("vae_decoder", family, device=torch.device("cpu"))


def test_an_untuned_form_of_a_known_model_takes_the_generic_path(folder_of: FolderOf, tmp_path: Path) -> None:
    folder = shutil.copytree(folder_of("kandinsky-5"), tmp_path / "Pro")
    with_json(transformer__config={"attention_type": "nabla"})(folder)
    assert "generic path" in str(make_family("pro", weights=str(folder)).warning)


def test_a_folder_that_is_refused_leaves_the_others_serving(folder_of: FolderOf, tmp_path: Path) -> None:
    without("vae")(folder := shutil.copytree(folder_of("wan-2.1"), tmp_path / "Wan"))
    loaded = load_families(ApiArgs(families=[FamilyArgs(name="wan", weights=str(folder)), FamilyArgs(name="miniature")]))
    assert list(loaded.families) == ["miniature"] and loaded.load_errors["wan"].startswith("Wan has no folder vae")


@pytest.mark.parametrize(
    ("name", "options", "message"),
    [
        ("wan", {"variant": "dev"}, "variant.*wan.*precision, offload, tiling"),
        ("wan", {"precision": "int4"}, "precision 'int4'.*bfloat16"),
        ("Wan/2", {}, "name 'Wan/2'"),
        ("api", {}, "name 'api' cannot be a model's"),
    ],
)
def test_names_and_options_are_checked(name: str, options: dict[str, Any], message: str, folder_of: FolderOf) -> None:
    with pytest.raises(AiprodError, match=message):
        make_family(name, weights=str(folder_of("wan-2.1")), **options)


@pytest.fixture(scope="module")
def reader(folder_of: FolderOf) -> RequestReader:
    return RequestReader({"wan": make_family("wan", weights=str(folder_of("wan-2.1")))})


def test_a_model_lists_the_fields_that_it_has_and_no_others(reader: RequestReader) -> None:
    (model,) = list_models(reader)["data"]
    ((name, pipeline),) = (each for each in model["pipelines"].items() if each[0] != "optical_flow")
    assert name == "native" and {"negative_prompt", "guidance_scale"} <= pipeline["fields"]["properties"].keys()
    assert (
        not {"input_reference", "last_frame", "boundary_ratio", "skip_guidance", "double_frame_rate"}
        & pipeline["fields"]["properties"].keys()
    )
    assert model["defaults"] == {"num_frames": 81, "height": 480, "width": 832, "frame_rate": 16.0, "num_inference_steps": 50} | {
        "guidance_scale": 5.0,
        "negative_prompt": WAN_NEGATIVE,
        "flow_shift": 3.0,
        "acceleration": "none",
    }


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"input_reference": image_url(picture())}, "input_reference: wan begins with text alone"),
        ({"loras": [{"name": "anime"}]}, "lora 'anime' is unknown"),
        ({"sampler": "heun"}, "sampler:.*unipc, euler, lcm"),
        ({"guidance_scale_2": 3}, "guidance_scale_2:.*one transformer"),
        ({"last_frame": image_url(picture())}, "last_frame:.*I2V"),
        ({"sigmas": [1, 0], "flow_shift": 5}, "sigmas.*flow_shift"),
        ({"sigmas": [1, 0.999999, 0]}, "sigmas.*1e-05.*1.0 and 0.999999"),
        ({"sigmas": [0.9, 0]}, "sigmas.*with 1.*got 0.9"),
        ({"pipeline": "distilled"}, "pipeline distilled.*wan"),
        ({"keyframes": []}, "pipeline keyframe_interpolation is not for wan"),
        ({"num_frames": 121}, "num_frames.*1 to 81.*121.*81"),
        ({"num_inference_steps": 101}, "num_inference_steps.*1 to 100.*101"),
    ],
)
def test_what_a_model_does_not_offer_is_refused_by_name(fields: dict[str, Any], message: str, reader: RequestReader) -> None:
    with pytest.raises(InvalidRequestError, match=message):
        reader.read(parse_json(json.dumps({"prompt": "a red ball", **fields}).encode()))


def test_a_model_of_images_makes_png_webp_or_jpeg(folder_of: FolderOf) -> None:
    family = make_family("flux", weights=str(folder_of("flux-schnell")), precision="float32")
    stages = LocalStages(family, device=torch.device("cpu"))
    small = {"prompt": "a fox", "height": 64, "width": 64, "num_inference_steps": 1}
    for kind, beginning in {"png": b"\x89PNG", "webp": b"RIFF", "jpeg": b"\xff\xd8\xff"}.items():
        made = run_plan(parse_request({**small, "output_format": kind}, family=family).plan(family), stages=stages)
        assert made.data.startswith(beginning) and made.media_type == f"image/{kind}"
    assert parse_request(small, family=family).output_format == "png"
    with pytest.raises(InvalidRequestError, match=r"num_frames.*1 to 1, got 9"):
        parse_request({**small, "num_frames": 9}, family=family).plan(family)
    with pytest.raises(InvalidRequestError, match="guidance_scale: flux"):
        parse_request({**small, "guidance_scale": 2}, family=family)


def test_a_model_for_images_asks_for_one(folder_of: FolderOf) -> None:
    reader = RequestReader({"wan": make_family("wan", weights=str(folder_of("wan-2.2-a14b-i2v")))})
    fields = reader.schemas["wan", "native"]
    assert fields["required"] == ["prompt", "input_reference"] and "image_strength" not in fields["properties"]
    with pytest.raises(InvalidRequestError, match="input_reference is required"):
        reader.read(parse_json(b'{"prompt": "a red ball"}'))
    body = {"prompt": "a red ball", "input_reference": image_url(picture())}
    assert [step.name for step in reader.read(parse_json(json.dumps(body).encode())).plan.steps] == [
        "prompt",
        "first_frame",
        "draft",
        "video",
    ]
    with pytest.raises(InvalidRequestError, match="image_strength: wan"):
        reader.read(parse_json(json.dumps({**body, "image_strength": 0.5}).encode()))


def test_an_image_in_a_form_is_refused_too(reader: RequestReader) -> None:
    body = Body({"prompt": "a red ball"}, files={"input_reference": picture()}, is_json=True)
    with pytest.raises(InvalidRequestError, match="input_reference: wan begins with text alone"):
        reader.read(body)


def test_true_cfg_scale_is_the_guidance_of_qwen_image_and_refused_where_that_is_embedded(folder_of):
    body = parse_json(b'{"prompt": "a fox", "guidance_scale": 1.0, "true_cfg_scale": 3.0}')
    qwen, flux = (RequestReader({"it": make_family("it", weights=str(folder_of(name)))}) for name in ("qwen-image", "flux-dev"))
    assert qwen.read(body).request.guidance_scale == 3
    with pytest.raises(InvalidRequestError) as refused:
        flux.read(body)
    assert refused.value.field == "true_cfg_scale"
