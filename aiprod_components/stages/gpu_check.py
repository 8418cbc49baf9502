"""Refuse to serve a stage on a GPU that lacks the precision it needs."""

import torch

from aiprod_components.devices.detection import lacks_bfloat16
from aiprod_components.errors import UnsupportedOptionError
from aiprod_components.families.base import Family
from aiprod_components.stage_table import SAMPLING_STAGES


def check_gpu(family: Family, stage: str, device: torch.device) -> None:
    """Raise UnsupportedOptionError if a denoiser or refiner would compute in BF16 on a GPU without BF16 support.

    Such a GPU emulates BF16, and PyTorch has no fused attention for that. The stage would pass its small warm-up, but
    attention over a real video would then need tens of gigabytes. The other stages attend over few tokens, so such a
    GPU can serve them.
    """
    if stage not in SAMPLING_STAGES or not lacks_bfloat16(device):
        return
    # There is no error message if the family's options do not need BF16.
    if error := family.options.error_without_bfloat16(torch.cuda.get_device_name(device)):
        raise UnsupportedOptionError(f"{family.name}: {error}")
