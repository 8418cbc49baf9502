"""Make sample videos during fine-tuning, so that the user can see what the LoRA has learnt.

Each sample is made with and without the LoRA, from the same seed, by the same stages that serve requests.
"""

import gc
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import torch

from aiprod.training.data.cache import Example
from aiprod.training.data.check import Clip
from aiprod.training.data.triggers import replace_placeholder
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.options import GROUP_OFFLOAD
from aiprod_components.files.user_files import write_file
from aiprod_components.local import NoProgress
from aiprod_components.media.films import read_film
from aiprod_components.media.output.encode import encode_still
from aiprod_components.media.readers.video_probe import MAX_BYTES
from aiprod_components.pipelines import parse_request, pipelines_of
from aiprod_components.plan import Plan, fill
from aiprod_components.stages import make_stage
from aiprod_components.values import Footage, InputImage

SAMPLES_FOLDER = "samples"  # a run's subfolder for its sample videos
WITHOUT_LORA_FOLDER = "without"  # the subfolder of SAMPLES_FOLDER for the videos made without the LoRA
IC_LORA_PIPELINE = "ic_lora"  # the pipeline of LoRAs that follow a reference video
# Maps a request's fields to the recipe's fields that set them, for error messages.
RECIPE_FIELDS = {"num_inference_steps": "samples.steps", "prompt": "samples.prompts"}


@dataclass(frozen=True)
class TrainedModel:
    """Describes how to generate videos with the result of a training run."""

    family: Family  # the family that loads the trained weights or LoRAs
    loras: tuple[str, ...] = ()  # the names of the trained LoRAs; empty after full fine-tuning


def step_folder_name(step: int, expert: str = "") -> str:
    """Return the name of the subfolders for a training step's samples and LoRA, such as "000500".

    Some models, such as Wan 2.2, have two denoisers. `expert` then says which of them is trained, and begins the name.
    """
    return f"{expert}-{step:06}" if expert else f"{step:06}"


def prompt_of(video: Path) -> str | None:
    """Return the prompt of a sample, or None if there is no such sample."""
    text = video.with_suffix(".txt")
    return text.read_bytes().decode(errors="replace") if video.is_file() and text.is_file() else None


def with_sampling_options(family: Family, recipe: TuningRecipe) -> Family:
    """Return the family with memory-saving options, so that samples fit on any GPU on which the training fits."""
    # A model with two transformers runs them as separate stages, since the GPU may have memory for only one.
    options: dict[str, Any] = {"split": True} if family.can_split else {}
    if recipe.device.startswith("cuda"):
        options |= {"offload": GROUP_OFFLOAD} if recipe.offloads_weights else {}
        # Always tile: `auto` decodes short videos without tiling, and Wan 2.2 5B then needs 22 GB for nine frames.
        options |= {"tiling": "always"} if "tiling" in family.options.names() else {}
    return replace(family, options=family.options.changed(**options)) if options else family


def check_samples(recipe: TuningRecipe, family: Family, clips: Sequence[Clip]) -> None:
    """Raise InvalidRequestError if the samples cannot be made."""
    unused = Path()  # a placeholder for the latents' file and the output folder: planning reads and writes neither
    examples = [Example(clip.row.name, clip.row.caption, clip.bucket, unused, source=clip.row.video) for clip in clips if clip.bucket]
    try:
        Sampler(recipe, family, examples, folder=unused).plan(family)
    except InvalidRequestError as error:
        setting = RECIPE_FIELDS.get(error.field or "", "samples.pipeline")
        message = f"{recipe.samples.pipeline} cannot make the samples ({error.problem})"
        raise InvalidRequestError(f"{message}; leave {setting} out, or add samples.count=0", field=setting) from error


class Sampler:
    """Makes the sample videos of a run. `prompts` are what they show."""

    def __init__(self, recipe: TuningRecipe, family: Family, examples: Sequence[Example], *, folder: Path) -> None:
        self._family = family
        self._folder = folder / SAMPLES_FOLDER
        self._device = torch.device(recipe.device)
        self._recipe = recipe
        self._follows = recipe.reference is not None
        count = recipe.samples.count
        pipeline = IC_LORA_PIPELINE if self._follows else recipe.samples.pipeline
        if self._follows:
            examples = [
                each
                for each in examples
                if each.video.num_frames > 1 and each.reference_video and each.reference_video.stat().st_size <= MAX_BYTES
            ]
        if pipeline not in pipelines_of(family) or not examples:
            count = 0
        chosen = [examples[index * len(examples) // count] for index in range(count)]
        if chosen:  # one is of the largest bucket, so that what does not fit fails before the first step
            largest = max(examples, key=lambda example: example.video.pixels)
            if all(example.video.pixels < largest.video.pixels for example in chosen):
                chosen[0] = largest
        if recipe.samples.prompts and count:
            prompts = (replace_placeholder(prompt, recipe.trigger) for prompt in recipe.samples.prompts)
            chosen = [replace(chosen[index % count], caption=prompt) for index, prompt in enumerate(prompts)]
        self._examples = chosen
        self._pipeline = recipe.samples.pipeline
        self._steps = recipe.samples.steps
        self.prompts = tuple(example.caption for example in chosen)

    def make(self, step: int, trained: TrainedModel | None, *, expert: str = "", is_new: bool = False) -> None:
        """Write the videos of a step: with what was trained so far, or with the model as it was.

        Those of these prompts stay, unless the step `is_new`: an earlier start may have taken it with other clips or settings.
        """
        folder = self._folder / (WITHOUT_LORA_FOLDER if trained is None else step_folder_name(step, expert))
        files = [folder / f"{number}.mp4" for number in range(1, len(self._examples) + 1)]
        if not is_new and tuple(map(prompt_of, files)) == self.prompts:
            return
        family, loras = (self._family, ()) if trained is None else (trained.family, trained.loras)
        family = with_sampling_options(family, self._recipe)
        plans = self.plan(family, loras)
        with torch.random.fork_rng():  # the run's random numbers stay as they are
            videos = self._run(plans, family)
        folder.mkdir(parents=True, exist_ok=True)
        for file, video, prompt in zip(files, videos, self.prompts, strict=True):
            file.unlink(missing_ok=True)  # or a crash would leave the video of a caption beside another prompt
            write_file(file.with_suffix(".txt"), prompt)
            write_file(file, video.data)

    def plan(self, family: Family, loras: Sequence[str] = ()) -> list[Plan]:
        """Plan each sample. Raises InvalidRequestError as for a client's request."""
        return [parse_request(self._record(each, seed, loras), family=family).plan(family) for seed, each in enumerate(self._examples)]

    def _record(self, example: Example, seed: int, loras: Sequence[str]) -> dict[str, Any]:
        """Return the request for a sample, as a client would send it."""
        video = replace(example.video, num_frames=min(example.video.num_frames, self._family.max_chunk_frames))
        record: dict[str, Any] = {"prompt": example.caption, "seed": seed, "num_frames": video.num_frames, "frame_rate": video.frame_rate}
        if loras and self._follows:
            assert example.reference_video is not None
            shown = {"footage": Footage(example.reference_video.read_bytes())}
            return record | {"height": 2 * video.height, "width": 2 * video.width, "reference_video": shown, "control": loras[0]}
        record |= {"height": video.height, "width": video.width, "pipeline": self._pipeline, **self._images(example)}
        if video.num_frames == 1:
            record["output_format"] = "mp4"  # as the report shows it
        if self._steps is not None:
            record["num_inference_steps"] = self._steps
        return record | {"loras": [{"name": name, "scale": 1.0} for name in loras]} if loras else record

    def _images(self, example: Example) -> dict[str, Any]:
        """Return the frames of a clip without which the model makes nothing, as fields of a request."""
        if not (needed := self._family.required_fields):
            return {}
        assert example.source is not None
        frames = torch.from_numpy(read_film(example.source, example.video))
        first, last = (InputImage(encode_still(frames[place], format="png")) for place in (0, -1))
        return {field: value for field, value in (("image", {"picture": first}), ("last_frame", last)) if field in needed}

    def _run(self, plans: Sequence[Plan], family: Family) -> list[Any]:
        """Run all plans side by side, one stage after the other, so that only one is in memory at a time and each is loaded once."""
        results = [dict[str, Any]() for _ in plans]
        for position, first in enumerate(plans[0].steps):
            stage = make_stage(first.call.stage, family, device=self._device)
            for plan, result in zip(plans, results, strict=True):
                step = plan.steps[position]
                result[step.name] = stage.run(fill(step.call, result), NoProgress())
            del stage
            gc.collect()  # hooks hold their networks in cycles
        return [result[plan.output] for plan, result in zip(plans, results, strict=True)]
