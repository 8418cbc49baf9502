"""Define the types of the responses that describe models and plans. The API's reference is generated from them."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from pydantic import Field

from deployments.service.documents.videos import Requested


class ModelPipeline(TypedDict):
    """A way in which a model makes a video."""

    description: str | None
    fields: Annotated[dict[str, Any], Field(description="The JSON schema of this pipeline's requests.")]


class Abilities(TypedDict):
    """The optional request fields that a model supports. A list gives a field's allowed values; a boolean says if it is supported."""

    upscale: list[float]
    control: list[str]
    camera: list[str]
    double_frame_rate: bool
    keep_sound: bool
    enhance_prompt: bool


class ModelLora(TypedDict):
    """A LoRA that requests can name. `control` is the kind of control input that it takes, if any."""

    name: str
    component: Annotated[str, Field(description="The network that the LoRA changes. If it changes several, the first.")]
    stages: Annotated[
        list[str], Field(description="The stages that apply the LoRA: denoiser, refiner or both. Empty if the LoRA cannot be used.")
    ]
    control: str | None
    fault: Annotated[str | None, Field(description="Why the LoRA cannot be used, or null if it can.")]
    transformer: NotRequired[
        Annotated[str, Field(description="For a model with two transformers, which the LoRA changes: high (noise), low (noise) or both.")]
    ]
    settings: NotRequired[Annotated[dict[str, Any], Field(description="Default field values for requests that name the LoRA.")]]
    skipped: NotRequired[Annotated[list[str], Field(description="Layers in the LoRA's file that are not applied.")]]


class ModelLimits(TypedDict):
    """The limits of a model's requests. A side is a width or a height, in pixels."""

    min_frames: int
    max_frames: int
    min_side: int
    max_side: int
    max_pixels: int
    min_steps: int
    max_steps: int
    max_prompt_bytes: int
    max_seconds: float
    uploads: dict[str, float]


class ModelGrid(TypedDict):
    """A model's latent space."""

    time: Annotated[int, Field(description="Frames per latent, or per clip of latents: the step between possible lengths.")]
    space: Annotated[int, Field(description="Pixels per latent, along a side.")]
    channels: int
    audio_rate: Annotated[float, Field(description="Audio latents per second; 0 without audio.")]


class Model(TypedDict):
    """A served model."""

    id: str
    object: Literal["model"]
    created: int
    owned_by: str
    aliases: Annotated[list[str], Field(description="Its other names, such as that on the hub.")]
    title: str
    licence: str
    demo: Annotated[bool, Field(description="Whether it is the miniature, which draws only coloured shapes.")]
    default_pipeline: str
    pipelines: dict[str, ModelPipeline]
    defaults: Annotated[dict[str, Any], Field(description="Those of its default pipeline.")]
    abilities: Abilities
    loras: list[ModelLora]
    limits: ModelLimits
    grid: ModelGrid


class UnavailableModel(TypedDict):
    """A configured model that cannot be served."""

    id: str
    reason: str


class ModelList(TypedDict):
    """The models of a server."""

    object: Literal["list"]
    data: list[Model]
    unavailable: list[UnavailableModel]


class ModelInfo(TypedDict):
    """Names a server's only model, as SGLang does."""

    model_path: Annotated[str | None, Field(description="Null where several models are served.")]


class PlannedWork(TypedDict):
    """Passes through a network, their tokens, and the size of the result."""

    network_calls: int
    tokens: int
    output_bytes: int


class PlannedStep(TypedDict):
    """One call of a stage."""

    name: str
    stage: str
    family: NotRequired[Annotated[str, Field(description="Another model that takes this step.")]]
    call: str
    inputs: Annotated[list[str], Field(description="The steps whose results it takes.")]
    after: NotRequired[Annotated[list[str], Field(description="Other steps that it waits for.")]]
    arguments: dict[str, Any]
    left_out: NotRequired[Annotated[str, Field(description="What `acceleration` leaves out, as the step's receipt will say.")]]
    cost: float
    work: PlannedWork


class Expected(TypedDict):
    """What the steps of a plan should take, judged by this server's latest jobs."""

    seconds: Annotated[float, Field(description="Of all steps together, without any wait.")]
    gpu_seconds: float
    money: Annotated[float | None, Field(description="Null without a `gpu_hour_price`.")]


class VideoPlan(Requested):
    """The steps that would make a video. In `totals`, a token counts once for each pass."""

    family: str
    pipeline: str
    output: Annotated[str, Field(description="The step that makes the file.")]
    steps: list[PlannedStep]
    totals: PlannedWork
    sampling: Annotated[
        dict[str, float | str],
        Field(description="Steps, guidance and schedule as they take effect. A LoRA or a size may bring other defaults."),
    ]
    expected: Annotated[Expected | None, Field(description="Null until a job has used its stages.")]
