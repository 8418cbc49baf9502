"""Define the valid ranges of settings that both a request and a LoRA's JSON file can set."""

from typing import Annotated

from pydantic import Field

Scale = Annotated[float, Field(ge=0, le=30, allow_inf_nan=False)]  # guidance scale
FlowShift = Annotated[float, Field(gt=0, le=100)]  # how far the noise schedule is shifted towards high noise; 1: no shift
NoiseLevel = Annotated[float, Field(ge=0, le=1)]  # 0: clean; 1: pure noise
