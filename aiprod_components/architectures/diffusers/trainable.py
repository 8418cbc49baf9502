"""Tell which of diffusers' models can be trained, without importing torch."""

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.kinds import WAN, WAN_IMAGE, WAN_VACE


def find_training_error(family: DiffusersFamily) -> str | None:
    kind = family.kind
    if kind.class_name is not None:
        return f"training would undo the distillation of {kind.title}, and it takes the LoRAs of the Wan that it was made of"
    if kind.pipeline == WAN_VACE:
        return f"{kind.title} takes the LoRAs of the Wan 2.1 of its size"
    return None if kind.pipeline in (WAN, WAN_IMAGE) else f"it is {kind.title}, and of diffusers' models only Wan is trained"
