"""List the files to publish from a finished LoRA run: the LoRA, its model card, and sample videos.

Samples that reveal a training clip or its caption are left out.
"""

import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiprod.training.data.triggers import replace_placeholder
from aiprod.training.engine.starts import is_run
from aiprod.training.finetune.dataset import read_used_clips
from aiprod.training.finetune.recipe import TuningRecipe, experts_of, has_ended, lora_files, open_family, read_tuning_recipe
from aiprod.training.finetune.samples import SAMPLES_FOLDER, prompt_of, step_folder_name
from aiprod.training.hooks import hooks_of
from aiprod.training.markdown import as_block, as_code, as_model_card, as_sample, as_table, as_text
from aiprod.training.model_upload import MODEL_CARD_FILE
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.hub.repositories import is_named

# Model names that the model card may show. Any other name may reveal a path on the user's machine.
BUILT_IN_MODELS = ("miniature", "aiprod", "ltx2", *CATALOGUE)
# The option of `aiprod generate` for each input image that a model may require.
IMAGE_OPTIONS = {"image": "--image first.png", "last_frame": "--last-frame last.png"}
# The recipe's fields that the model card shows. The other fields may reveal paths on the user's machine.
SHOWN_FIELDS = ("steps", "batch", "rank", "layers", "learning_rate", "caption_dropout", "seed")


@dataclass(frozen=True)
class Sample:
    """Holds a sample video and its prompt."""

    video: Path
    prompt: str


def files_to_publish(run: Path, *, repository: str) -> dict[str, Path | bytes]:
    """Map each path in the Hugging Face `repository` to what is published there: a local file, or bytes.

    Raises InvalidRequestError if the run has no finished LoRA.
    """
    if not is_run(run):
        raise InvalidRequestError(f"{run} is no run; name a folder that `aiprod train` made, such as runs/zorb", field="run")
    recipe = read_tuning_recipe(run)
    if recipe.kind == "full":
        raise InvalidRequestError(
            f"{run} trained all weights, and only LoRAs are published; upload its folder with: hf upload {repository} {run}", field="run"
        )
    family = open_family(recipe)
    files = lora_files(recipe, family, folder=run)
    if not has_ended(recipe, family, folder=run):
        raise InvalidRequestError(f"{run} has not ended; go on with: aiprod train {run}", field="run")
    samples = list(_public_samples(recipe, family, run))
    model_card = write_model_card(recipe, family, clips=len(read_used_clips(run)), samples=samples, repository=repository)
    sample_files = {f"{SAMPLES_FOLDER}/{sample.video.name}": sample.video for sample in samples}
    return {MODEL_CARD_FILE: model_card.encode(), **{file.name: file for file in files}, **sample_files}


def write_model_card(recipe: TuningRecipe, family: Family, *, clips: int, samples: list[Sample], repository: str) -> str:
    """Return the model card of a LoRA. `clips` is the number of clips that the LoRA was trained on."""
    base = hooks_of(family).repository(family)  # the base model's repository on the Hub, or None
    task = "image-to-video" if family.required_fields else "text-to-video"  # the required fields are input images
    # Wan 2.2 A14B has two denoisers ("experts"), for "high" and for "low" noise, and each gets its own LoRA.
    # A model with one denoiser has one LoRA, whose `noise` is None.
    noise_by_lora = {expert.lora_name(recipe.name): expert.noise for expert in experts_of(recipe, family)}
    # The card's YAML metadata, which the Hugging Face Hub reads.
    metadata: dict[str, Any] = {"license": "other", "license_name": "that-of-the-base-model", "pipeline_tag": task}
    metadata |= {"tags": ["lora", task, "aiprod"]}
    metadata |= {} if base is None else {"base_model": base, "base_model_relation": "adapter"}
    metadata |= {} if recipe.trigger is None else {"instance_prompt": recipe.trigger}
    # A model from a folder has that folder's name, in its title too.
    is_local = recipe.weights is not None and not is_named(recipe.weights)
    title = family.title.partition(":")[0] if is_local else family.title
    served = recipe.model_copy(update={"model": base or "MODEL"}) if is_local and recipe.model not in BUILT_IN_MODELS else recipe
    prompt = shlex.quote(samples[0].prompt if samples else recipe.trigger or "a prompt")
    files = " and ".join(f"`{name}.safetensors`" for name in noise_by_lora)
    lines = [
        f"# {as_text(recipe.name)}",
        f"A LoRA for {title}, trained on {clips} clips with AIPROD."
        + (f" Its trigger word is {as_code(recipe.trigger)}." if recipe.trigger else ""),
        *(as_sample(f"{SAMPLES_FOLDER}/{sample.video.name}", sample.prompt) for sample in samples),
        "## Use",
        f"AIPROD: put {files} into the folder `loras` of the model, then",
        as_block(f"aiprod generate {prompt} {options_for(served, family)}"),
    ]
    if base is not None:
        calls = " and ".join(f'`pipeline.load_lora_weights("{repository}"{_load_arguments(*each)})`' for each in noise_by_lora.items())
        lines.append(f"diffusers: {calls}. ComfyUI: put {files} into `models/loras`.")
    settings = [(name, _written(getattr(recipe, name))) for name in SHOWN_FIELDS]
    lines += ["## Training", as_table([("", ""), *settings]), "## Licence", f"That of the base model, {title}: {family.licence}."]
    return as_model_card(metadata, lines)


def options_for(recipe: TuningRecipe, family: Family) -> str:
    """Return the options with which `aiprod generate` uses what a run has trained."""
    if recipe.reference is None:
        first, *others = experts_of(recipe, family)
        chosen = [f"--lora {recipe.name if others else first.lora_name(recipe.name)}"]
    else:
        chosen = [f"--pipeline ic_lora --control {recipe.name} --reference-video clip.mp4"]
    images = [option for field, option in IMAGE_OPTIONS.items() if field in family.required_fields]
    return " ".join([*chosen, *images, f"--model {shlex.quote(recipe.model)}"])


def _load_arguments(name: str, noise: str | None) -> str:
    """Return what tells diffusers which file of a pair is for which transformer."""
    if noise is None:
        return ""
    return f', weight_name="{name}.safetensors"' + (", load_into_transformer_2=True" if noise == "low" else "")


def _written(value: Any) -> str:
    return ", ".join(value) if isinstance(value, tuple) else str(value)


def _public_samples(recipe: TuningRecipe, family: Family, run: Path) -> Iterator[Sample]:
    """Yield the last step's samples of the prompts that the user gave. The others have captions as their prompts."""
    if family.required_fields or recipe.reference is not None:  # they begin with a frame of a training clip, or follow one
        return
    given = {replace_placeholder(prompt, recipe.trigger) for prompt in recipe.samples.prompts}
    folder = run / SAMPLES_FOLDER / step_folder_name(recipe.steps, experts_of(recipe, family)[-1].label)
    for video in sorted(folder.glob("*.mp4")):
        if video.stem.isdigit() and (prompt := prompt_of(video)) in given:
            yield Sample(video, prompt)
