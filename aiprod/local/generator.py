"""Define `VideoGenerator`, which loads a model once and makes many videos.

Slow imports are inside the methods, so that importing the class is quick.
"""

import os
import threading
import warnings
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from aiprod.local.model_names import DEFAULT_FAMILY, check_args, plugins_named_in, resolve_args, split_model
from aiprod.name_clash import check_name_clash
from aiprod_client.settings import VideoSettings
from aiprod_client.video import GeneratedVideo, JobProgress
from aiprod_components.errors import ConfigError

if TYPE_CHECKING:
    import torch

    from aiprod_components.plan import Step
    from deployments.service.parsing.planned_request import PlannedRequest

OnProgress = Callable[[JobProgress], object]


class VideoGenerator:
    """Makes videos with a model in this process. Threads can share a generator; it makes one video at a time.

    The constructor reads only the model's configs, and each stage is loaded when a video
    first needs it. `from_pretrained` loads all stages at once.

    Args:
      model: A name that `aiprod models` lists, ORG/NAME[@REVISION] on the Hugging Face Hub, or a folder.
      weights: A folder or a name on the hub. Use it if `model` only names a family, such as `ltx2`.
      device: Such as `cpu` or `cuda:1`. By default the GPU if there is one.
      options: The family's options, such as `precision="float8"`. They are the same as its `args` in a server's config.

    Raises AiprodError for a model, an option or a device that cannot be used.
    """

    def __init__(
        self,
        model: str | os.PathLike[str] = DEFAULT_FAMILY,
        *,
        weights: str | os.PathLike[str] | None = None,
        device: "str | torch.device | None" = None,
        **options: Any,
    ) -> None:
        check_name_clash()
        from deployments.service.parsing.request_reader import RequestReader

        folder = _expand_path(weights)
        name, self._pipeline = split_model(_expand_path(model), folder, plugins=plugins_named_in(options))  # MODEL/PIPELINE
        given = {key: _expand_path(value) for key, value in options.items() if value is not None}
        family_args = check_args(resolve_args(name, folder, given))
        self._family = family_args.make()
        if error := self._family.unshared_error:  # set if an option needs several GPUs; this process uses only one
            raise ConfigError(error)
        if self._pipeline:
            self._check_pipeline()
        if self._family.warning:
            warnings.warn(f"{self.name}: {self._family.warning}", stacklevel=2)

        from aiprod.local.device_stages import DeviceStages, find_device

        self._stages = DeviceStages(self._family, device=find_device(device))
        self._reader = RequestReader({self.name: self._family})
        self._lock = threading.RLock()

    @classmethod
    def from_pretrained(
        cls,
        model: str | os.PathLike[str] = DEFAULT_FAMILY,
        *,
        weights: str | os.PathLike[str] | None = None,
        device: "str | torch.device | None" = None,
        **options: Any,
    ) -> Self:
        """Fetch a model and load all of its stages. Takes the constructor's arguments."""
        from aiprod_components.stages import stages_of

        generator = cls(model, weights=weights, device=device, **options)
        generator._family.pull()
        try:
            generator._stages.load(stages_of(generator._family))
        except BaseException:
            generator.close()  # the caller gets nothing to close, and a notebook keeps the error
            raise
        return generator

    @property
    def name(self) -> str:
        """The model's name, as `VideoSettings.model` and a server know it."""
        return self._family.name

    @property
    def device(self) -> "torch.device":
        """The device that computes."""
        return self._stages.device

    def generate(
        self,
        prompt: str,
        settings: VideoSettings = VideoSettings(),
        *,
        on_progress: OnProgress | None = None,
    ) -> GeneratedVideo:
        """Make a video, an image or audio.

        Args:
          prompt: What the video shows.
          settings: Size, length, seed and so on; the model's defaults fill in the rest.
          on_progress: Called when a step starts or advances. An error in it cancels the video.

        Raises InvalidRequestError that names the invalid field, and DeviceMemoryError.
        """
        from aiprod.local.generation import generate

        def watch(step: "Step") -> _StepProgress:
            progress = _StepProgress(step, on_progress)
            progress.advance(0, 0)
            return progress

        planned = self._read(prompt, settings)
        with self._lock:
            try:
                self._stages.load(step.call.stage for step in planned.plan.steps)
                video = generate(planned.request, plan=planned.plan, stages=self._stages, watch=watch)
            except KeyboardInterrupt:
                self.close()  # Ctrl-C may come while weights are half moved, or hold half a LoRA
                raise
        return replace(video, warnings=(*planned.warnings, *video.warnings))

    def plan(self, prompt: str, settings: VideoSettings = VideoSettings()) -> dict[str, Any]:
        """Check a request and return its steps, as `Client.plan` does. Loads no weights."""
        from deployments.service.catalogue import describe_plan

        return describe_plan(self._read(prompt, settings))

    def describe(self) -> dict[str, Any]:
        """Return the model's pipelines, defaults, limits and LoRAs, as in `Client.models`."""
        from deployments.service.catalogue import list_models

        return list_models(self._reader)["data"][0]

    def close(self) -> None:
        """Release the memory of the weights. A later video loads them again."""
        with self._lock:
            self._stages.unload()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<VideoGenerator {self.name} on {self.device}>"

    def _check_pipeline(self) -> None:
        """Refuse a default pipeline that the model lacks, before its weights are fetched."""
        from aiprod_components.pipelines import choose_pipeline, request_classes

        model = f"{self.name}/{self._pipeline}"
        _, pipeline = choose_pipeline(model, named=None, fields=set(), families={self.name: self._family})
        request_classes(self._family)[pipeline].check_family(self._family)

    def _read(self, prompt: str, settings: VideoSettings) -> "PlannedRequest":
        from aiprod.local.generation import read_request

        if self._pipeline and not settings.model and not settings.pipeline:
            settings = replace(settings, model=f"{self.name}/{self._pipeline}")
        settings = replace(settings, stream=None)  # nobody would play its parts
        return read_request(prompt, settings, reader=self._reader)


@dataclass(frozen=True)
class _StepProgress:
    """Passes a stage's progress on to the caller."""

    step: "Step"
    report: OnProgress | None

    def advance(self, done: int, total: int) -> None:
        if self.report is not None:
            self.report(JobProgress(self.step.name, self.step.call.stage, done, total))


def _expand_path(value: Any) -> Any:
    """Return a path as absolute text, which no name on the hub is. Other values stay."""
    is_path = isinstance(value, os.PathLike) or (isinstance(value, str) and value.startswith("~"))
    return str(Path(value).expanduser().absolute()) if is_path else value
