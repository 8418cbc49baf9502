"""Read and write `model.json`, which holds the request defaults of a trained AIPROD v2 model.

The file lies in the model's folder, beside the configs of its networks.
"""

import json
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator, Field, FiniteFloat, PositiveInt, ValidationError

from aiprod_components.diffusion.schedulers import explicit
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.files.presence import is_file
from aiprod_components.files.written_values import Strict, describe_validation_error

MODEL_FILE = "model.json"
MAGNITUDES_FILE = "magnitudes.json"  # the table for step skipping (`acceleration: regular`)
FAMILY = "aiprod"  # the default name of an AIPROD v2 model; its LoRA files also give this as their family
# Glob patterns of the model's files in subfolders.
LORA_FILES = ("loras/*.safetensors",)
TOKENIZER_FILES = (
    "tokenizer/tokenizer.json",
    "tokenizer/tokenizer_config.json",
    "tokenizer/special_tokens_map.json",
    "tokenizer/added_tokens.json",
    "tokenizer/config.json",
    "tokenizer/vocab.json",
    "tokenizer/merges.txt",
    "tokenizer/*.model",
)


def _validate_sigmas(sigmas: tuple[float, ...]) -> tuple[float, ...]:
    """Validate a schedule of noise levels. Raises ValueError, which pydantic expects of a validator."""
    try:
        return explicit(sigmas)  # checks that the levels fall at every step, from at most 1 to 0
    except InvalidRequestError as error:
        raise ValueError(error.predicate) from error  # `predicate` is the problem without the field's name


Sigmas = Annotated[tuple[float, ...], AfterValidator(_validate_sigmas)]
SigmasOrEmpty = Annotated[tuple[float, ...], AfterValidator(lambda sigmas: sigmas and _validate_sigmas(sigmas))]
PositiveFloat = Annotated[float, Field(gt=0, allow_inf_nan=False)]


class VideoSize(Strict):
    """The size, length and rate of a video."""

    width: PositiveInt
    height: PositiveInt
    num_frames: PositiveInt
    frame_rate: PositiveFloat


class ModelFile(Strict):
    """The contents of `model.json`: default settings for requests, chosen to match how the model was trained.

    `video` is the size at which stage 2 was trained; stage 1 was trained at half that width and height. Longer videos are
    made in chunks of at most `video.num_frames`. `shift` is the timestep shift of guided sampling: it is added to the
    logit of each noise level. With empty `refinement_sigmas`, drafts are enlarged bicubically instead of refined.
    """

    title: str
    video: VideoSize
    num_inference_steps: PositiveInt
    guidance_scale: PositiveFloat
    shift: FiniteFloat
    refinement_sigmas: SigmasOrEmpty
    distilled_sigmas: Sigmas

    @staticmethod
    def read(folder: Path) -> "ModelFile | None":
        """Read a folder's file; None if it has none. Raises CheckpointError when it is damaged."""
        if not is_file(file := folder / MODEL_FILE):
            return None
        try:
            content = json.loads(file.read_bytes())
        except (OSError, ValueError) as error:
            raise damaged(folder, f"it cannot be read as JSON: {error}") from error
        try:
            return ModelFile.model_validate(content)
        except ValidationError as error:
            _, fault = describe_validation_error(content, error.errors()[0], ModelFile)
            raise damaged(folder, fault) from error

    def write(self, folder: Path) -> None:
        (folder / MODEL_FILE).write_text(self.model_dump_json(indent=2) + "\n", encoding="utf-8")


def damaged(folder: Path, error: str) -> CheckpointError:
    """Return the error for a damaged `model.json` in this folder."""
    return CheckpointError(f"{folder / MODEL_FILE} is damaged ({error}); correct it, or copy it again")
