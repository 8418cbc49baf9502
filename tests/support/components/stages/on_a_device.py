"""Make the same requests on the CPU and on the pretend device, and compare what the stages give away."""

import io
from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch.utils._pytree import tree_leaves

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.architectures.ltx2 import text_encoder
from aiprod_components.calls import EnhancePrompt, LoraUse
from aiprod_components.families.base import Family
from aiprod_components.kernels import attention
from aiprod_components.kernels.convolution import ONEDNN_DEVICE_TYPES
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.backbone import SYNCHRONOUS_DEVICE_TYPES
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from aiprod_components.stages.base import SteppedStage, run_steps
from aiprod_components.tensors import TensorTree, Waveform
from aiprod_components.values import Footage, InputImage, Video
from testbed.models.tiny_ltx2 import make_lora
from testbed.models.tiny_untuned import MODELS as UNTUNED
from testbed.models.tiny_untuned import write_untuned
from testbed.pretend_device import CPU, PRETEND, PretendTensor
from tests.support.components.architectures.modular import comfy_files as comfy
from tests.support.components.stages.language_model import GOOD, learn, make_tokenizer, question, save
from tests.support.single_files import write_int8, write_nvfp4
from tests.support.skipping import table_of, write_tables
from tests.support.tiny_models import make_folder, write_echo, write_h3, write_model
from tests.support.video_reward import make_video_reward

# It computes as the CPU does, also where the product chooses by the kind of device.
attention.BACKENDS[PRETEND.type] = attention.BACKENDS["cpu"]
SYNCHRONOUS_DEVICE_TYPES.append(PRETEND.type)
if ONEDNN_DEVICE_TYPES:
    ONEDNN_DEVICE_TYPES.append(PRETEND.type)
load_part = FolderFamily.load


def load_aligned(family, name, **options):
    """On the CPU weights stay where their file lies in memory, and some processors round products by that. The device has copies."""
    network = load_part(family, name, **options)
    for weight in network.parameters():
        weight.data = weight.data.clone()
    return network


FolderFamily.load = load_aligned
text_encoder.MAX_TOKENS = 128  # an eighth of LTX-2's padding, which takes as long as words do

IMAGE_SIDE, RATE, SAMPLE_RATE = 64, 16.0, 16_000


def picture() -> InputImage:
    y, x = np.mgrid[:IMAGE_SIDE, :IMAGE_SIDE]
    Image.fromarray(np.stack([x * 3 % 256, y * 4 % 256, (x + y) % 256], axis=-1).astype("uint8")).save(file := io.BytesIO(), "PNG")
    return InputImage(file.getvalue())


def footage() -> Footage:
    """Nine frames with sound."""
    generator = torch.Generator().manual_seed(0)
    frames = torch.randint(0, 256, (1, 9, IMAGE_SIDE, IMAGE_SIDE, 3), generator=generator, dtype=torch.uint8)
    samples = 0.1 * torch.randn(1, 2, round(9 / RATE * SAMPLE_RATE), generator=generator)
    return Footage(encode_chunks([frames], frame_rate=RATE, audio=Waveform(samples, SAMPLE_RATE)))


SMALL: dict[str, Any] = {"prompt": "a red ball", "height": 64, "width": 64, "num_frames": 9, "seed": 7}
# Pipelines without a size of their own, and what they need besides.
UNSIZED = {"text_to_audio": {"prompt": "a red ball", "seed": 7}, "optical_flow": {}}
GIVEN: Mapping[str, Any] = {
    "image": lambda: {"picture": picture()},
    "keyframes": lambda: [{"picture": picture(), "frame": 4}],
    "reference_video": lambda: {"footage": footage()},
    "reference_images": lambda: [picture()],
    "reference_videos": lambda: [footage()],
}


def family_for(model: str, folder: Path) -> Family:
    """Make a tiny model in this folder. `ltx2-2.3` is a version of LTX-2, what is not ours is diffusers'."""
    if model == "miniature":
        return make_family(model)
    if model == "miniature-cached":
        return make_family("miniature", cache=1e9)  # skips whenever it remembers
    if model == "miniature-enhanced":
        tokenizer = make_tokenizer(chats=True)
        network = learn([(f"<user>{question(SMALL['prompt'])}<answer>", GOOD)], tokenizer)
        return make_family("miniature", prompt_enhancer=str(save(network, tokenizer, folder / "llm")))
    if model == "minimax-h3":
        return make_family("it", weights=str(write_h3(folder / "model")), precision="float32")
    if model == "minimax-h3-references":
        return _quantized_h3(folder)
    if model == "joyai-echo":
        return make_family("it", weights=str(write_echo(folder / "model")), precision="float32")
    if model == "ltx2-rewarded":
        (reward := folder / "reward").mkdir()
        make_video_reward(reward)
        return make_family("ltx2", weights=str(make_folder(folder / "model", "2.3")), reward=str(reward), precision="float32")
    if model.startswith("ltx2-"):
        made = make_folder(folder / "model", model.removeprefix("ltx2-"))
        for seed, name in enumerate(("distilled", "dolly"), start=1):
            make_lora(folder / f"loras/{name}.safetensors", made, seed=seed)
        return make_family("ltx2", weights=str(made), loras=str(folder / "loras"), precision="float32", cache=0.01)
    if model in UNTUNED:
        write_untuned(model, folder / "model")
        return make_family("it", weights=str(folder / "model"), precision="float32")
    weights = write_model(model.removesuffix("-split"), folder / "model")
    return make_family("it", weights=str(weights), precision="float32", split=model.endswith("-split"))


def _quantized_h3(folder: Path) -> Family:
    """Make H3's workflow for references from ComfyUI's files, with a skipped pass."""
    h3 = write_h3(folder / "model")
    return make_family(
        "it",
        weights=str(h3),
        workflow="ref2va",
        precision="float32",
        transformer=write_int8(folder / "transformer", comfy.pruned_weights(h3 / "transformer_ref"), comfy.is_in_int8)[0],
        text_encoder=write_nvfp4(folder / "text_encoder", comfy.encoder_weights(h3 / "text_encoder"))[0],
        magnitudes=write_tables(folder / "tables.json", table_of("cc-c")),
    )


def differing_steps(model: str, requests: list[dict[str, Any]], folder: str) -> dict[str, list[str]]:
    """Return the classes of the stages that the requests use, and the steps whose results differ between the devices."""
    torch.set_num_threads(1)
    family = family_for(model, Path(folder))
    stages = [LocalStages(family, device=device) for device in (CPU, PRETEND)]
    found: dict[str, list[str]] = {"classes": [], "differ": []}
    for request in requests:
        made = [dict(results_of(request, family, each)) for each in stages]
        found["classes"] += [family.architecture.stages[step.partition(".")[0]].code for step in made[0]]
        exactly = family.architecture.name != "diffusers"
        found["differ"] += [step for step in made[0] if not are_alike(made[0][step], made[1][step], exactly=exactly)]
    return found


def is_mixed_batch_alike(model: str, folder: str) -> bool:
    """Return whether a step of one request with a LoRA and one without is the same on both devices; the miniature's in bfloat16."""
    torch.set_num_threads(1)
    family = make_family(model, precision="bfloat16") if model == "miniature" else family_for(model, Path(folder))
    calls = {step.name: step.call for step in parse_request(SMALL, family=family).plan(family).steps}
    stages: Any = [LocalStages(family, device=device) for device in (CPU, PRETEND)]
    call = fill(calls["draft"], {"prompt": stages[0]["text_encoder"].run(calls["prompt"], NoProgress())})
    batch, made = [call, replace(call, loras=(LoraUse("distilled", 0.5),))], list[list[torch.Tensor]]()
    for denoiser in (each["denoiser"] for each in stages):
        made.append([denoiser.finish(state).video for state in denoiser.step([denoiser.start(each) for each in batch])])
    return are_alike(made[0], made[1], exactly=True)


def results_of(asked: Mapping[str, Any], family: Family, stages: LocalStages) -> Iterator[tuple[str, list[torch.Tensor]]]:
    """Yield the stage and name of each step, with its result and previews."""
    if family.architecture.name == "diffusers":
        needed = {"image"} & family.required_fields
        smallest = {"height": family.limits.min_side, "width": family.limits.min_side}
        frames = min(family.grid.frames_in(2), family.limits.max_frames)
        asked = {**smallest, "num_frames": frames, "num_inference_steps": 2} | dict.fromkeys(needed, ...) | asked
    asked = {**UNSIZED.get(asked.get("pipeline", ""), SMALL), **asked}
    asked |= {name: make() for name, make in GIVEN.items() if name in asked}
    results: dict[str, Any] = {}
    for step in parse_request(asked, family=family).plan(family).steps:
        stage, call, previews = stages[step.call.stage], fill(step.call, results), list[Any]()
        if isinstance(stage, SteppedStage):
            results[step.name] = run_steps(
                stage, call, NoProgress(), watch=lambda before, after, stage=stage, seen=previews: seen.append(stage.preview(before, after))
            )
        else:
            results[step.name] = stage.run(call, NoProgress())
        if isinstance(call, EnhancePrompt):  # a stage that gives up returns the prompt, on both devices alike
            assert results[step.name] == GOOD
        yield (
            f"{step.call.stage}.{step.name}",
            list(numbers_in((results[step.name], *previews), exactly=family.architecture.name != "diffusers")),
        )


def numbers_in(value: Any, *, exactly: bool) -> Iterator[torch.Tensor]:
    """Yield the tensors and frames of a result, which must be the host's: they travel to other stages."""
    if isinstance(value, torch.Tensor):
        assert not isinstance(value, PretendTensor), "a stage gives away a tensor that is still on its device"
        yield value
    elif isinstance(value, TensorTree):
        yield from (leaf for leaf in tree_leaves(value.open(CPU)) if isinstance(leaf, torch.Tensor))
    elif isinstance(value, Video) and exactly:
        yield torch.tensor(list(bytes.fromhex(value.frames_digest)))
    elif isinstance(value, Video) and value.media_type.startswith("image"):
        yield torch.from_numpy(np.array(Image.open(io.BytesIO(value.data))))
    elif isinstance(value, Video):
        yield decode_video(value.data)
    elif isinstance(value, tuple) or is_dataclass(value):
        for part in value if isinstance(value, tuple) else [getattr(value, field.name) for field in fields(value)]:
            yield from numbers_in(part, exactly=exactly)


def are_alike(one: list[torch.Tensor], other: list[torch.Tensor], *, exactly: bool) -> bool:
    """Return whether two results are equal or, for models of diffusers, near.

    On the CPU their weights stay where the file lies in memory, and a copy is aligned otherwise. PyTorch's products of a single row and its
    least squares, which fit the previews, round by that.
    """
    if [part.shape for part in one] != [part.shape for part in other]:
        return False
    if exactly:
        return all(map(torch.equal, one, other, strict=True))
    levels = {torch.uint8: 2.0}  # of a pixel, after the encoder
    return all(
        torch.allclose(mine.double(), theirs.double(), rtol=1e-4, atol=levels.get(mine.dtype, 1e-4))
        for mine, theirs in zip(one, other, strict=True)
    )
