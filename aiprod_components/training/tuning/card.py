"""a finished run -> the files to publish: the LoRA, its last samples, and a model card that names the base model and its licence"""

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.training.hooks import hooks_of
from aiprod_components.training.tuning.dataset import used_in
from aiprod_components.training.tuning.recipe import TuningRecipe, is_run, open_family, read_tuning
from aiprod_components.training.tuning.samples import FOLDER, WITHOUT

CARD = "README.md"
# What means something to Markdown or to the hub's formulas: anywhere, and at the begin of a line.
SIGNS = re.compile(r"[\\`*_\[\]<>&~|#$]|^[-+=]|(?<=\d)[.)](?= |$)")
SHOWN = (
    "steps",
    "batch",
    "rank",
    "layers",
    "learning_rate",
    "caption_dropout",
    "seed",
)  # of the recipe; others may name the user's folders


@dataclass(frozen=True)
class Sample:
    """A sample video and its prompt."""

    video: Path
    prompt: str


def files_to_publish(run: Path, *, repository: str) -> dict[str, Path | bytes]:
    """Return what is published of a run, by its name there. Raises InvalidRequestError when it has no finished LoRA."""
    if not is_run(run):
        raise InvalidRequestError(f"{run} is no run; name a folder that `aiprod train` made, such as runs/zorb", field="run")
    recipe = read_tuning(run)
    if recipe.kind == "full":
        raise InvalidRequestError(
            f"{run} trained all weights, and only LoRAs are published; upload its folder with: hf upload {repository} {run}", field="run"
        )
    if not (file := run / f"{recipe.name}.safetensors").is_file():
        raise InvalidRequestError(f"{run} has not ended; go on with: aiprod train {run}", field="run")
    samples = list(_last_samples(run))
    card = write_card(recipe, open_family(recipe), clips=len(used_in(run)), samples=samples, repository=repository)
    shown = {f"{FOLDER}/{sample.video.name}": sample.video for sample in samples}
    return {CARD: card.encode(), file.name: file, **shown}


def write_card(recipe: TuningRecipe, family: Family, *, clips: int, samples: list[Sample], repository: str) -> str:
    """Write the model card. The hub reads what is above it."""
    base = hooks_of(family).repository(family)
    facts: dict[str, Any] = {"license": "other", "license_name": "that-of-the-base-model", "pipeline_tag": "text-to-video"}
    facts |= {"tags": ["lora", "text-to-video", "aiprod"]}
    facts |= {} if base is None else {"base_model": base, "base_model_relation": "adapter"}
    facts |= {} if recipe.trigger is None else {"instance_prompt": recipe.trigger}
    prompt = shlex.quote(samples[0].prompt if samples else recipe.trigger or "a prompt")
    chosen = (
        f"--lora {recipe.name}" if recipe.reference is None else f"--pipeline ic_lora --control {recipe.name} --reference-video clip.mp4"
    )
    lines = [
        f"---\n{yaml.safe_dump(facts, sort_keys=False, allow_unicode=True)}---",
        f"# {_as_text(recipe.name)}",
        f"A LoRA for {family.title}, trained on {clips} clips with AIPROD."
        + (f" Its trigger word is {_as_code(recipe.trigger)}." if recipe.trigger else ""),
        *(f'<video src="{FOLDER}/{sample.video.name}" controls loop muted></video>\n\n> {_as_text(sample.prompt)}' for sample in samples),
        "## Use",
        f"AIPROD: put `{recipe.name}.safetensors` into the folder `loras` of the model, then",
        _as_block(f"aiprod generate {prompt} {chosen} --model {shlex.quote(recipe.model)}"),
    ]
    if base is not None:
        lines.append(f'diffusers: `pipeline.load_lora_weights("{repository}")`. ComfyUI: put the file into `models/loras`.')
    table = "".join(f"| {name} | {_written(getattr(recipe, name))} |\n" for name in SHOWN)
    lines += [
        f"## Training\n\n| | |\n|---|---|\n{table}".rstrip(),
        f"## Licence\n\nThat of the base model, {family.title}: {family.licence}.",
    ]
    return "\n\n".join(lines) + "\n"


def _as_text(text: str) -> str:
    """Return Markdown that shows a text as it is, on one line."""
    return SIGNS.sub(r"\\\g<0>", " ".join(text.split()))


def _as_code(text: str) -> str:
    ticks = _ticks_around(text, least=1)
    return f"{ticks} {' '.join(text.split())} {ticks}"


def _as_block(text: str) -> str:
    ticks = _ticks_around(text, least=3)
    return f"{ticks}\n{text}\n{ticks}"


def _ticks_around(text: str, *, least: int) -> str:
    """Return more backticks than the text has in a row."""
    return "`" * max([least, *(len(ticks) + 1 for ticks in re.findall("`+", text))])


def _written(value: Any) -> str:
    return ", ".join(value) if isinstance(value, tuple) else str(value)


def _last_samples(run: Path) -> Iterator[Sample]:
    folders = sorted(folder for folder in (run / FOLDER).glob("*") if folder.name != WITHOUT)
    for video in sorted(folders[-1].glob("*.mp4")) if folders else ():
        yield Sample(video, video.with_suffix(".txt").read_text(encoding="utf-8"))
