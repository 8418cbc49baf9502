"""Check the device that a recipe names, and choose the defaults that suit this machine."""

from collections.abc import Mapping
from typing import Any

import torch

from aiprod.training.engine.precision import fastest_dtype
from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import InvalidRequestError


def device_error(name: object, *, gpu_is_elsewhere: bool = False) -> str | None:
    """Return why this machine cannot train on the device `name`, or None if it can.

    With `gpu_is_elsewhere`, "cuda" is accepted even if this machine has no GPU, since training may run on another
    machine.
    """
    try:
        device = torch.device(name) if isinstance(name, str) else None
    except RuntimeError:
        device = None
    if device is not None and device.type == "cpu":
        return None
    accelerator = torch.accelerator.current_accelerator(check_available=True)
    # "cuda" is always a known type, even without a GPU here. Another type, such as "mps", must be this machine's accelerator.
    if device is None or device.type not in ("cuda", accelerator and accelerator.type):
        return f"device={name} is not a device that torch can train on here"
    if accelerator is None or accelerator.type != device.type:
        return None if gpu_is_elsewhere else f"torch finds no GPU here for device={name}"
    if (device.index or 0) >= (count := torch.accelerator.device_count()):
        return f"torch finds {count} GPU{'s' if count > 1 else ''} here, numbered from 0, and none for device={name}"
    return None


def check_device(name: object, *, gpu_is_elsewhere: bool = False) -> None:
    """Raise InvalidRequestError, naming the available devices, if nothing can be trained on this device."""
    if error := device_error(name, gpu_is_elsewhere=gpu_is_elsewhere):
        accelerator = torch.accelerator.current_accelerator(check_available=True)
        other = "use device=cuda where torch finds a GPU" if accelerator is None else f"device={accelerator.type}"
        raise InvalidRequestError(f"{error}; add device=cpu, or {other}", field="device")


def machine_defaults(user_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `device`, `threads` and `precision` for a new recipe. A device in `user_settings` is kept.

    Raises InvalidRequestError if the requested device is unknown.
    """
    device = user_settings.get("device", "cuda" if torch.cuda.is_available() else "cpu")
    check_device(device, gpu_is_elsewhere=True)
    return {"device": device, "threads": usable_cores(), "precision": str(fastest_dtype(device)).removeprefix("torch.")}
