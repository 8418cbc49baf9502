"""Define a stage on latents, two on frames, and one on the finished file."""

import io
from collections.abc import Iterator

import av
import numpy as np
import torch
from PIL import Image
from torch import Tensor

from aiprod import InvalidRequestError
from aiprod.plugins import StageCall
from aiprod_example import Options


class Softener:
    def __init__(self, options: Options, device: torch.device) -> None:
        """It needs nothing."""

    def run(self, latents: Tensor, call: StageCall) -> Tensor:
        mean = latents.mean(dim=(-2, -1), keepdim=True)  # of each latent frame
        return torch.lerp(latents, mean, call.fields.soften)


class Enlarger:
    def __init__(self, options: Options, device: torch.device) -> None:
        """A real upscaler loads its weights onto `device` here."""

    def run(self, frames: Iterator[Tensor], call: StageCall) -> Iterator[Tensor]:
        factor = call.fields.enlarge
        for piece in frames:
            yield piece.repeat_interleave(factor, dim=1).repeat_interleave(factor, dim=2)


class Logo:
    def __init__(self, options: Options, device: torch.device) -> None:
        files = [] if options.logos is None else sorted(options.logos.glob("*.png"))
        self.logos = {file.stem: torch.tensor(np.array(Image.open(file).convert("RGB")), device=device) for file in files}

    def run(self, frames: Iterator[Tensor], call: StageCall) -> Iterator[Tensor]:
        if call.fields.logo not in self.logos:
            raise InvalidRequestError(f"logo {call.fields.logo} is unknown; ask the operator to add it", field="logo")
        logo = self.logos[call.fields.logo][: call.video.height, : call.video.width]
        for piece in frames:
            piece[:, : logo.shape[0], : logo.shape[1]] = logo
            yield piece


class Titler:
    def __init__(self, options: Options, device: torch.device) -> None:
        """It needs nothing."""

    def run(self, file: bytes, call: StageCall) -> bytes:
        titled = io.BytesIO()
        with av.open(io.BytesIO(file), "r") as source, av.open(titled, "w", format="mp4") as target:
            target.metadata["title"] = call.fields.title
            copies = [target.add_stream_from_template(stream) for stream in source.streams]
            for packet in source.demux():
                if packet.dts is not None:  # each stream ends with an empty packet
                    packet.stream = copies[packet.stream.index]
                    target.mux(packet)
        return titled.getvalue()
