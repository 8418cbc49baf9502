"""The ranges of settings that both a request and the JSON file of a LoRA can give."""

from typing import Annotated

from pydantic import Field

Scale = Annotated[float, Field(ge=0, le=30, allow_inf_nan=False)]  # of guidance
FlowShift = Annotated[float, Field(gt=0, le=100)]
NoiseLevel = Annotated[float, Field(ge=0, le=1)]
