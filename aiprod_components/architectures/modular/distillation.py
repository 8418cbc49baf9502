"""Find the step count, flow shift and attention sparsity that a distilled few-step transformer was trained with.

These values come from the JSON settings file that the FastVideo project publishes with its models. Without that file,
they are guessed from the weight file's name.
"""

import re
from pathlib import Path

from pydantic import BaseModel, Field, ValidationError

from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.errors import CheckpointError, repair_hint, shown
from aiprod_components.lora.names import steps_in_name

SETTINGS_FILE = "fastvideo_inference.json"  # at the top of FastVideo's model folders
GATE_LAYER = "to_gate_compress"  # the layer that sparse attention adds to each block
USUAL_SPARSITY = 0.9  # the fraction of attention keys that sparse attention skips, if the model does not state it
# Entries of the settings file for which AIPROD implements only one value. An absent entry is always accepted.
# `pdd_steps` asks for parallel decoding, which is not implemented at all. "vsa" is Video Sparse Attention.
SUPPORTED_VALUES = {"pdd_steps": None, "vsa_tile_size": 64, "transformer_component": "transformer", "guidance_scale": 1}


class Distillation(BaseModel, frozen=True, populate_by_name=True):
    """The settings that a transformer was distilled for. The aliases are their names in the settings file."""

    num_inference_steps: int | None = Field(default=None, ge=1, validation_alias="transformer_forwards")
    flow_shift: float | None = Field(default=None, gt=0, allow_inf_nan=False, validation_alias="video_scheduler_shift")
    sparsity: float | None = Field(default=None, ge=0, lt=1, validation_alias="vsa_sparsity")

    @property
    def settings(self) -> dict[str, float]:
        """The request defaults that follow from the distillation."""
        return self.model_dump(exclude={"sparsity"}, exclude_none=True)


UNDISTILLED = Distillation()
# FastH3 is FastVideo's distillation of MiniMax-H3. When its weights come as a single file, there is no settings file.
# So the model is recognized by the file's name.
FAST_H3_V2 = Distillation(num_inference_steps=8, flow_shift=10.0, sparsity=0.8)
# Matches FastH3 with sparse attention. It excludes names with "dense", which some preview releases have.
FAST_H3_NAME = re.compile(r"^(?!.*dense).*fasth3", re.IGNORECASE)
FAST_H3_V2_NAME = re.compile(r"fasth3.*8[ _-]?step[ _-]?v2", re.IGNORECASE)


def read_distillation(file: Path) -> Distillation:
    """Read a settings file. Raises CheckpointError if it is invalid or unsupported."""
    settings = read_json(file)
    unsupported = [name for name, supported in SUPPORTED_VALUES.items() if settings.get(name) not in (None, supported)]
    if unsupported:
        listed = " and ".join(f"{name} {shown(settings[name])}" for name in unsupported)
        raise CheckpointError(f"{file} has {listed}, which AIPROD does not implement; use other weights, such as FastH3 V2")
    try:
        return Distillation.model_validate(settings)
    except ValidationError as error:
        first = error.errors()[0]
        raise CheckpointError(f"{file} has {first['loc'][0]} {shown(first['input'])}: {first['msg']}", hint=repair_hint(file)) from error


def guess_distillation(file: Path) -> Distillation:
    """Infer the settings from the name of a single weights file."""
    if FAST_H3_V2_NAME.search(file.name):
        return FAST_H3_V2
    return Distillation(num_inference_steps=steps_in_name(file), sparsity=USUAL_SPARSITY if FAST_H3_NAME.search(file.name) else None)
