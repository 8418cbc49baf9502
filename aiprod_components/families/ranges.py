"""Define the valid ranges of settings that both a request and a LoRA's JSON file can set."""

from typing import Annotated

from pydantic import Field

Scale = Annotated[float, Field(ge=0, le=30, allow_inf_nan=False)]  # guidance scale
FlowShift = Annotated[float, Field(gt=0, le=100)]
NoiseLevel = Annotated[float, Field(ge=0, le=1)]
