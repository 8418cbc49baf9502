"""Describe a call's LoRAs for its receipt, the record of what a step used."""

from typing import Any

from aiprod_components.calls import LoraUse, SampleRest
from aiprod_components.lora.description import LORA_STAGES
from aiprod_components.plan import Call, parts_of
from deployments.jobs.records import AppliedLora


def applied_loras(call: Call[Any]) -> list[AppliedLora]:
    """Return the LoRAs that act in a call of a denoiser or refiner. Calls of other stages have none."""
    # Matching by prefix includes `denoiser_2`.
    # `parts_of` yields everything that is nested in the call's fields.
    uses = [part for part in parts_of(call) if isinstance(part, LoraUse)] if call.stage.startswith(LORA_STAGES) else []
    # Some models have two transformers, for high and for low noise. The call `SampleRest` runs only the low-noise
    # transformer, so LoRAs for the high-noise transformer have no effect in it.
    return [_describe(use) for use in uses if not (isinstance(call, SampleRest) and use.transformer == "high")]


def _describe(use: LoraUse) -> AppliedLora:
    described = AppliedLora(name=use.name, scale=use.scale)
    if use.transformer is not None:
        described["transformer"] = use.transformer
    return described
