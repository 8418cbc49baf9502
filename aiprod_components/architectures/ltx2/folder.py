"""Check a diffusers folder of LTX-2 and find out its version, variant and licence.

The variant is either "distilled" or "dev". "dev" samples with guidance, and so is also called "guided" here.
A "part" is a component with its own subfolder, such as `vae`.

The check runs whenever a config is checked or a replica starts, so it reads only configs and the headers of weight
files. It ignores files that diffusers would not load, since a folder may also hold weights in other formats.
The names of a part's tensors are checked later, when the part is loaded. That needs diffusers, whose import takes seconds.
"""

import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from aiprod_components.architectures.hf.folder import GGUF, Config, check_tokenizer, check_weights, read_json, read_shapes, value_of
from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.files.presence import is_dir, is_file
from aiprod_components.hub.catalogue import DISTILLED_20, DISTILLED_23, UPSAMPLER_23

GUIDED_TRANSFORMER_FOLDER = "transformer_full"  # the subfolder of the guided transformer, if `transformer` holds the distilled one
TEMPORAL_UPSAMPLER_FOLDER = "temporal_latent_upsampler"  # the subfolder of the frame-rate upsampler, published with 2.5

DEFAULT_BLOCK_COUNT = 48  # the number of transformer blocks, if the config does not state it
BLOCK_PREFIX = re.compile(r"transformer_blocks\.(\d+)\.")  # the prefix of a block's weight names

# The classes that can load each part, as (library, class) pairs like those in model_index.json.
CLASSES: dict[str, tuple[tuple[str, str], ...]] = {
    "text_encoder": (("transformers", "Gemma3ForConditionalGeneration"), ("transformers", "Gemma4UnifiedForConditionalGeneration")),
    "connectors": (("ltx2", "LTX2TextConnectors"),),
    "transformer": (("diffusers", "LTX2VideoTransformer3DModel"),),
    "vae": (("diffusers", "AutoencoderKLLTX2Video"),),
    "audio_vae": (("diffusers", "AutoencoderKLLTX2Audio"),),
    "vocoder": (("ltx2", "LTX2Vocoder"), ("ltx2", "LTX2VocoderWithBWE")),
    "latent_upsampler": (("ltx2", "LTX2LatentUpsamplerModel"),),
}
PARTS = ("scheduler", "tokenizer", *CLASSES)
OPTIONAL_PARTS = ("latent_upsampler",)  # LTX-2.3 is published without it
# The extra files that two-stage pipelines need. Each value is appended to the file's name in the error message.
REFINING_FILES = {"latent_upsampler": "", "loras/distilled.safetensors": " (for a guided checkpoint)"}


@dataclass(frozen=True)
class Version:
    """What differs between versions of LTX-2.

    - `skipped_block`: the block that skip guidance (STG) leaves out.
    - `image_crf`: the video codec's quality setting (CRF) at which conditioning images were compressed in training.
    - `cross_timestep`: whether the attention between video and audio modulates the video by the audio's noise level,
      and the audio by the video's.
    - `upsampler`, `distilled_lora`: where the upsampler and the distilled LoRA are published. A folder may lack them.
    """

    name: str
    num_inference_steps: int
    skipped_block: int
    image_crf: int
    cross_timestep: bool
    upsampler: str
    distilled_lora: str
    repository: str  # the model's name on the Hugging Face Hub


VERSIONS: dict[str, Version] = {
    "2.0": Version(
        "2.0",
        num_inference_steps=40,
        skipped_block=29,
        image_crf=33,
        cross_timestep=False,
        upsampler="Lightricks/LTX-2",
        distilled_lora=DISTILLED_20,
        repository="Lightricks/LTX-2",
    ),
    "2.3": Version(
        "2.3",
        num_inference_steps=30,
        skipped_block=28,
        image_crf=33,
        cross_timestep=True,
        upsampler=UPSAMPLER_23,
        distilled_lora=DISTILLED_23,
        repository="Lightricks/LTX-2.3",
    ),
    "2.5": Version(
        "2.5",
        num_inference_steps=30,
        skipped_block=28,
        image_crf=18,
        cross_timestep=True,
        upsampler="Lightricks/LTX-2.5-Diffusers",
        distilled_lora="its file in Lightricks/LTX-2.5",
        repository="Lightricks/LTX-2.5",
    ),
}

# For each part, a function that returns the versions that its config can belong to.
PART_VERSIONS: dict[str, Callable[[Config], tuple[str, ...]]] = {
    "text_encoder": lambda config: ("2.5",) if str(config.get("model_type")).startswith("gemma4") else ("2.0", "2.3"),
    "connectors": lambda config: ("2.3", "2.5") if config.get("per_modality_projections") else ("2.0",),
    "vae": lambda config: ("2.3", "2.5") if len(config.get("decoder_block_out_channels", ())) > 3 else ("2.0",),
    "vocoder": lambda config: ("2.3", "2.5") if config.get("_class_name") == "LTX2VocoderWithBWE" else ("2.0",),
}


def check_folder(folder: Path, *, is_deferred: Callable[[str], bool] = lambda part: False) -> None:
    """Raise CheckpointError when parts are missing, damaged, or do not belong together. It names all that are missing or damaged.

    `is_deferred` says of a part that its weights need not be there.
    """
    if folder.suffix == GGUF:
        raise CheckpointError(f"{folder} is a GGUF file; name a diffusers folder of LTX-2 as weights, and this file as its transformer")
    if folder.is_file():
        if folder.suffix == ".safetensors":
            read_shapes(folder)
        raise CheckpointError(f"{folder} is a single file; turn it into a diffusers folder with: aiprod convert {folder} FOLDER")
    if not is_file(folder / "model_index.json"):
        raise CheckpointError(f"{folder} has no model_index.json, so it is no diffusers folder; name the folder that holds it")
    index = read_json(folder / "model_index.json")
    if not str(kind := index.get("_class_name")).startswith("LTX2"):
        raise CheckpointError(f"{folder / 'model_index.json'} is of a {kind}, not of LTX-2; name a folder of LTX-2 2.0, 2.3 or 2.5")
    errors: list[str] = []
    there = [part for part in (*PARTS, GUIDED_TRANSFORMER_FOLDER, TEMPORAL_UPSAMPLER_FOLDER) if is_dir(folder / part)]
    if missing := [part for part in PARTS if part not in (*there, *OPTIONAL_PARTS)]:
        what = f"folder {missing[0]}; fetch that part" if len(missing) == 1 else f"folders {', '.join(missing)}; fetch those parts"
        errors.append(f"{folder} has no {what} of the checkpoint as well")
        if extras := [f"{name}{when}" for name, when in REFINING_FILES.items() if not (folder / name).exists()]:
            errors.append(f"pipelines that refine also need {' and '.join(extras)}")
    for part in there:
        try:
            _check_part(folder, part, has_weights=not is_deferred(part))
        except CheckpointError as error:
            errors.append(error.message)
    if errors:
        raise CheckpointError("; ".join(dict.fromkeys(errors)))  # a damaged index gives the same error for every part
    _check_parts_match(folder)


def _check_part(folder: Path, part: str, *, has_weights: bool) -> None:
    if part == "scheduler":
        read_json(folder / part / "scheduler_config.json")
    elif part == "tokenizer":
        check_tokenizer(folder / part)
    else:
        class_of(folder, part)
        if not has_weights:
            return
        names = check_weights(folder / part)
        if part in ("transformer", GUIDED_TRANSFORMER_FOLDER):
            _check_blocks(folder / part, names)


def class_of(folder: Path, part: str) -> tuple[str, str]:
    """Return the library and class that model_index.json names for a part. Raises CheckpointError when it is not LTX-2's."""
    part = {GUIDED_TRANSFORMER_FOLDER: "transformer", TEMPORAL_UPSAMPLER_FOLDER: "latent_upsampler"}.get(part, part)
    known = CLASSES[part]
    if part == "latent_upsampler":  # the index names what the text-to-video pipeline uses, which has no upsampler
        return known[0]
    index = folder / "model_index.json"
    named = read_json(index).get(part)
    if not isinstance(named, list) or [type(name) for name in named] != [str, str]:
        raise CheckpointError(f"{index} does not say what {part} is", hint=repair_hint(index))
    if named[0] == "diffusers" and ("ltx2", named[1]) in known:  # as diffusers 0.44 saves these parts
        return "ltx2", named[1]
    if tuple(named) not in known:
        expected = " or ".join(" ".join(each) for each in known)
        raise CheckpointError(f"{index} says that {part} is {' '.join(named)[:80]}, and LTX-2's is {expected}", hint=repair_hint(index))
    return named[0], named[1]


def detect_version(transformer: Path) -> Version:
    """Tell the version by the transformer's config. Raises CheckpointError when it is not LTX-2."""
    config = read_json(transformer / "config.json")
    if (kind := config.get("_class_name")) != "LTX2VideoTransformer3DModel":
        raise CheckpointError(f"{transformer} is a {kind}, not LTX-2's LTX2VideoTransformer3DModel; name a folder of LTX-2 2.0, 2.3 or 2.5")
    # Older configs lack these keys.
    if config.get("use_prompt_embeddings", True):
        return VERSIONS["2.0"]
    return VERSIONS["2.3" if config.get("ff_bias", True) else "2.5"]


def detect_variant(folder: Path) -> str:
    """Tell the variant by the scheduler: that of a distilled checkpoint does not shift the predefined noise levels."""
    return "dev" if read_json(folder / "scheduler" / "scheduler_config.json").get("use_dynamic_shifting") else "distilled"


def choose_transformer(folder: Path, variant: str) -> Path:
    """Return the folder of stage 1's transformer. Raises CheckpointError when the checkpoint lacks that of this variant."""
    if variant == "distilled" or is_dir(folder / GUIDED_TRANSFORMER_FOLDER):
        return folder / ("transformer" if variant == "distilled" else GUIDED_TRANSFORMER_FOLDER)
    if detect_variant(folder) == "distilled":
        raise CheckpointError(
            f"{folder} has the distilled transformer only: fetch {GUIDED_TRANSFORMER_FOLDER} as well, or leave out variant: dev"
        )
    return folder / "transformer"


def variant_warning(folder: Path, variant: str) -> str | None:
    """Return a warning when a guided checkpoint is served as distilled. That is allowed: a LoRA may have been fused into it."""
    # Beside `transformer_full`, `transformer` is the distilled one, whatever the scheduler says.
    if variant == detect_variant(folder) or variant != "distilled" or (folder / GUIDED_TRANSFORMER_FOLDER).is_dir():
        return None
    return (
        f"{folder / 'scheduler' / 'scheduler_config.json'} says that the checkpoint is guided (use_dynamic_shifting); it is served as "
        "distilled because variant says so; leave variant out unless its weights are distilled"
    )


def skippable_blocks(transformer: Path) -> int:
    """Return how many blocks skip guidance can choose from. In 2.0 it cannot skip any."""
    return _num_blocks(transformer) if read_json(transformer / "config.json").get("perturbed_attn") else 0


def _check_blocks(transformer: Path, names: Collection[str]) -> None:
    held = 1 + max((int(found[1]) for name in names if (found := BLOCK_PREFIX.match(name))), default=-1)
    if (configured := _num_blocks(transformer)) != held:
        raise CheckpointError(
            f"{transformer / 'config.json'} says that there are {configured} blocks (num_layers), and its weights have {held}; "
            "fetch both again, from one checkpoint"
        )


def _num_blocks(transformer: Path) -> int:
    file = transformer / "config.json"
    configured = value_of(read_json(file), "num_layers", kind=int, file=file)
    return DEFAULT_BLOCK_COUNT if configured is None else configured


def _check_parts_match(folder: Path) -> None:
    """Raise CheckpointError when two parts are of different versions, or one's output does not fit the other's input."""
    version = detect_version(folder / "transformer")
    configs = {part: read_json(folder / part / "config.json") for part in ("transformer", *PART_VERSIONS)}
    if (folder / GUIDED_TRANSFORMER_FOLDER).is_dir() and (full := detect_version(folder / GUIDED_TRANSFORMER_FOLDER)) != version:
        raise _mismatch(folder, "transformer", version.name, GUIDED_TRANSFORMER_FOLDER, full.name)
    value_of(configs["vae"], "decoder_block_out_channels", kind=list, file=folder / "vae" / "config.json")
    for part, versions in PART_VERSIONS.items():
        if version.name not in (possible := versions(configs[part])):
            raise _mismatch(folder, "transformer", version.name, part, " or ".join(possible))
    for source, width, target, expected in _connections(folder, configs):
        if None not in (width, expected) and width != expected:
            raise _mismatch(folder, source, f"width {width}", target, f"width {expected}")


def _mismatch(folder: Path, one: str, of: str, other: str, of_other: str) -> CheckpointError:
    return CheckpointError(
        f"{folder / one} ({of}) does not belong to {folder / other} ({of_other}); fetch both folders from one checkpoint of LTX-2"
    )


def _connections(folder: Path, configs: dict[str, Config]) -> Iterator[tuple[str, int | None, str, int | None]]:
    """Yield a part, the width of its output, the part that reads it, and the width that part expects. None: not in the config."""

    def width(part: str, key: str) -> int | None:
        # Configs hold null for widths that a network does not have.
        config = {name: value for name, value in configs[part].items() if value is not None}
        return value_of(config, key, kind=int, file=folder / part / "config.json")

    text_file = folder / "text_encoder" / "config.json"
    text = value_of(configs["text_encoder"], "text_config", kind=dict, file=text_file) or configs["text_encoder"]
    hidden, layers = (value_of(text, key, kind=int, file=text_file) for key in ("hidden_size", "num_hidden_layers"))
    yield "text_encoder", hidden, "connectors", width("connectors", "caption_channels")
    yield "text_encoder", None if layers is None else layers + 1, "connectors", width("connectors", "text_proj_in_factor")
    # In 2.0 the transformer projects its input; since 2.3 the input must be as wide as its cross-attention.
    projects = configs["transformer"].get("use_prompt_embeddings", True)
    for kind, attention in (("video", "cross_attention_dim"), ("audio", "audio_cross_attention_dim")):
        heads, size = (width("connectors", f"{kind}_connector_{name}") for name in ("num_attention_heads", "attention_head_dim"))
        given = None if heads is None or size is None else heads * size
        yield "connectors", given, "transformer", width("transformer", "caption_channels" if projects else attention)
