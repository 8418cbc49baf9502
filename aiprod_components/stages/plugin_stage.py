"""Run a plugin's stage: hand it latents, frames or a file, and check what it returns.

The classes here wrap the plugin's class in the usual stage interface. They copy tensors to and from the device, and encode the video.
"""

import hashlib
import io
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import av
import torch
from av.error import FFmpegError
from torch import Tensor

from aiprod_components.calls.plugin_stages import RunPluginStage
from aiprod_components.declarations import FILE, FRAMES, LATENTS, load_code
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import AiprodError, ConfigError, PluginError
from aiprod_components.extras import explain_import
from aiprod_components.families.base import Family
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.readers.colours import as_rgb
from aiprod_components.plugins import wrap_plugin_errors
from aiprod_components.stages.base import Progress, UnfinishedResult, finish_in_this_thread
from aiprod_components.stages.video_file import FRAMES_PER_COPY, Pixels, collect_frames, make_video
from aiprod_components.tensors import Frames, Latents, TensorTree
from aiprod_components.values import Video, VideoShape
from aiprod_components.watermarks import make_watermark


@dataclass(frozen=True)
class StageCall:
    """What a plugin's stage knows of a request.

    Attributes:
      fields: The plugin's request fields.
      prompt: The request's prompt.
      seed: The request's seed. Draw random numbers from it, so that equal requests give equal videos.
      video: The shape of the video that the stage gets.
      result: The shape that it must return.
    """

    fields: Any
    prompt: str
    seed: int
    video: VideoShape
    result: VideoShape
    _progress: Progress

    def advance(self, done: int, total: int) -> None:
        """Report progress. It raises an error when the job is cancelled, so call it often in long work."""
        self._progress.advance(done, total)


class PluginStage:
    """Holds an instance of a plugin's class. Its weights can be offloaded to RAM like those of any stage."""

    def __init__(self, name: str, family: Family, *, device: torch.device) -> None:
        use, declared = family.plugins.find_stage(name)
        assert declared.code is not None, "loading the plugin has checked that"
        self._title = f"stage {name} of plugin {use.name}"
        self._fields_model = use.fields_model
        self._family = family
        self._device = device
        options = use.options
        try:
            self._instance = load_code(declared.code)(options, device)
        except ModuleNotFoundError as error:
            raise ConfigError(f"{self._title} cannot start: {explain_import(error)}") from error
        except AiprodError as error:
            raise ConfigError(f"{self._title} cannot start: {error.problem}", hint=error.hint) from error
        except (Exception, SystemExit) as error:
            problem = f"{self._title} cannot start ({type(error).__name__}: {error})"
            raise ConfigError(problem, hint="correct the plugin or its options; its class is built with (options, device)") from error

    def _run(self, value: object, call: RunPluginStage, progress: Progress) -> Any:
        """Call the plugin's `run`."""
        with wrap_plugin_errors(self._title):
            fields = self._fields_model.model_validate_json(call.fields)
            return self._instance.run(value, StageCall(fields, call.prompt, call.seed, call.given, call.video, progress))

    def _wrong(self, returned: str, *, instead_of: str) -> PluginError:
        return PluginError(f"{self._title} returned {returned} instead of {instead_of}", hint="have the operator correct the plugin")


class LatentsStage(PluginStage):
    """Runs a stage that changes the latents that the VAE is about to decode."""

    @torch.inference_mode()
    def run(self, call: RunPluginStage, progress: Progress) -> Latents | TensorTree:
        source = cast(Latents | TensorTree, call.source)
        if isinstance(source, Latents):
            return replace(source, video=self._change(source.video, call, progress))
        # A modular pipeline names its latents. Any other pipeline of diffusers stores the arguments of its VAE, the latents first.
        tree = source.open(CPU)
        latents = tree["latents"] if isinstance(tree, dict) else tree[0][0]
        latents.copy_(self._change(latents, call, progress))
        return TensorTree.of(tree, picture=source.picture)

    def _change(self, latents: Tensor, call: RunPluginStage, progress: Progress) -> Tensor:
        changed = self._run(latents.to(self._device, copy=True), call, progress)
        if not isinstance(changed, Tensor) or changed.shape != latents.shape or not changed.is_floating_point():
            raise self._wrong(_describe(changed), instead_of=_describe(latents))
        if not changed.isfinite().all():
            raise self._wrong("infinite numbers or NaN", instead_of="finite latents")
        progress.advance(1, 1)
        return torch.empty_like(latents).copy_(changed)  # with the same dtype and order in memory, which decide the VAE's rounding


class FramesStage(PluginStage):
    """Runs a stage that changes frames. The last such stage of a plan also watermarks and encodes them, as they come."""

    def __init__(self, name: str, family: Family, *, device: torch.device) -> None:
        super().__init__(name, family, device=device)
        self._watermark = None if family.watermark is None else make_watermark(family.watermark)
        self._encoder = Encoder(family.encoding)
        if device.type == "cuda":
            with torch.cuda.device(device):
                self._encoder.try_gpu(torch.cuda.current_device())

    def run(self, call: RunPluginStage, progress: Progress) -> Video | Frames:
        return finish_in_this_thread(self.compute(call, progress))

    def compute(self, call: RunPluginStage, progress: Progress) -> UnfinishedResult[Video | Frames]:
        if call.encoding is None:
            finish = partial(collect_frames, video=call.video)
        else:
            finish = partial(make_video, call=call.encoding, watermark=self._watermark, encoder=self._encoder)
        return UnfinishedResult(self._changed_frames(call, progress), finish, 3 * call.video.pixels)

    @torch.inference_mode()
    def _changed_frames(self, call: RunPluginStage, progress: Progress) -> Iterator[Pixels]:
        video = call.video
        expected = f"uint8 tensors [frames, {video.height}, {video.width}, 3], as its `shape` says"
        done = 0

        def pieces() -> Iterator[Tensor]:
            for piece in cast(Frames, call.source).pixels[0].split(FRAMES_PER_COPY):
                progress.advance(done, video.num_frames)  # lets a stage be cancelled that reads all frames before it yields one
                yield piece.to(self._device, copy=True)  # which the plugin may change

        with wrap_plugin_errors(self._title):
            for piece in self._run(pieces(), call, progress):
                if not isinstance(piece, Tensor) or piece.dtype != torch.uint8 or piece.shape[1:] != (video.height, video.width, 3):
                    raise self._wrong(_describe(piece), instead_of=expected)
                done += len(piece)
                if done > video.num_frames:
                    raise self._wrong("more frames", instead_of=f"the {video.num_frames} that its `shape` says")
                # A copy, since the encoder reads it in another thread while the plugin may reuse its tensor.
                yield piece.to(CPU, copy=True, memory_format=torch.contiguous_format)[None]
                progress.advance(done, video.num_frames)
        if done < video.num_frames:
            raise self._wrong(f"{done} frames", instead_of=f"the {video.num_frames} that its `shape` says")


class FileStage(PluginStage):
    """Runs a stage that changes the encoded file."""

    def run(self, call: RunPluginStage, progress: Progress) -> Video:
        source = cast(Video, call.source)
        data = self._run(source.data, call, progress)
        if not isinstance(data, bytes):
            raise self._wrong(_describe(data), instead_of="a file's bytes")
        before = _read_file(source.data)
        try:
            after = _read_file(data)
        except (FFmpegError, IndexError) as error:  # IndexError: it has no video stream
            raise self._wrong("a file whose frames cannot be decoded", instead_of=source.media_type) from error
        if after.container != before.container:
            raise self._wrong(f"a file of the format {after.container}", instead_of=source.media_type)
        # A remote server may not have kept to the planned shape. Then a stage that changes no shape is held to the file that it got.
        planned = (call.video.num_frames, call.video.height, call.video.width)
        expected = before.size if call.video == call.given else planned
        if after.size != expected:
            raise self._wrong(_describe_size(*after.size), instead_of=_describe_size(*expected))
        progress.advance(1, 1)
        if after.digest == before.digest:
            return replace(source, data=data)
        if self._family.watermark is not None:
            problem = f"{self._title} changed the frames, which carry the watermark already"
            raise PluginError(problem, hint="have the operator change frames in a stage on frames, which runs before the watermark")
        return Video(data, call.video, after.digest, source.media_type, quality=source.quality)


@dataclass(frozen=True)
class _FileContent:
    container: str
    size: tuple[int, int, int]  # frames, height and width
    digest: str  # of the decoded frames


def _read_file(data: bytes) -> _FileContent:
    """Decode a file that AIPROD or a plugin has encoded, one frame at a time."""
    digest = hashlib.sha256()
    size = (0, 0, 0)
    with av.open(io.BytesIO(data), "r") as container:
        for frame in container.decode(video=0):
            digest.update(as_rgb(frame).to_ndarray().tobytes())
            size = (size[0] + 1, frame.height, frame.width)
        return _FileContent(container.format.name, size, digest.hexdigest())


def _describe_size(frames: int, height: int, width: int) -> str:
    return f"{frames} frames of {width}x{height}"


def _describe(value: object) -> str:
    if isinstance(value, Tensor):
        return f"a {str(value.dtype).removeprefix('torch.')} tensor {list(value.shape)}"
    return f"a value of the type {type(value).__name__}"


def make_plugin_stage(name: str, family: Family, *, device: torch.device) -> PluginStage:
    """Build one of a family's plugin stages. Raises ConfigError if the plugin's class cannot be built."""
    _, declared = family.plugins.find_stage(name)
    return {LATENTS: LatentsStage, FRAMES: FramesStage, FILE: FileStage}[declared.takes](name, family, device=device)
