"""Run the decoder stages of a modular pipeline, which turn latents into frames and audio."""

from collections.abc import Iterator
from functools import partial
from typing import cast

import torch
import torch.distributed as dist
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.hf.vae_ranks import MultiRankDecoder, gather_tiles
from aiprod_components.architectures.modular.blocks import StageBlocks
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.h3_tiles import TILES_PER_BATCH, decode_in_batches
from aiprod_components.architectures.modular.networks import load_networks
from aiprod_components.calls import DecodeAudio, DecodeVideo
from aiprod_components.media.frames import to_bytes
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR
from aiprod_components.stages.base import Progress
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.stages.frame_memory import to_host
from aiprod_components.stages.splicing import splice_audio
from aiprod_components.stages.video_file import FRAMES_PER_COPY, Pixels
from aiprod_components.tensors import TensorTree, Waveform


class TileDecoder:
    """Holds one rank's copy of the VAE, and decodes tiles with it. A tile is a rectangular piece of a video's latents."""

    def __init__(self, family: ModularFamily, device: torch.device) -> None:
        self.networks = load_networks(family, "vae_decoder", device=device)
        # Tiles per batch. The option `reference` turns optimizations off, and so decodes one tile at a time.
        self._at_once = 1 if family.options.reference else TILES_PER_BATCH
        self._group: dist.ProcessGroup | None = None

    def share(self, group: dist.ProcessGroup) -> None:
        """Join the process group whose ranks divide the tiles."""
        self._group = group

    def decode_shard(self, tiles: Float[Tensor, "N C T h w"]) -> list[Tensor]:
        """Decode this rank's share of `tiles`. Rank 0 returns the decoded tiles of all ranks, and other ranks return none."""
        if (group := self._group) is None:
            return decode_in_batches(self.networks["vae"], tiles, at_once=self._at_once)
        # The tiles are dealt out round-robin: with 2 ranks, rank 0 decodes tiles 0, 2, 4 and so on.
        own = decode_in_batches(self.networks["vae"], tiles[group.rank() :: group.size()], at_once=self._at_once)
        owners = [number % group.size() for number in range(len(tiles))]
        # `like` gives the number of dimensions, the dtype and the device. A rank without tiles takes them from the input.
        return gather_tiles(own, owners, like=own[0] if own else tiles, group=group)


class ModularVAEDecoder(MultiRankDecoder):
    """The VAE decoder stage. `_local` is this process's `TileDecoder`."""

    def __init__(self, family: ModularFamily, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """Load the VAE. With `ranks`, other processes decode some of each clip's tiles."""
        super().__init__(family, partial(TileDecoder, family), device=device, ranks=ranks)
        self._decoding = family.kind.decoding.load()  # how this model decodes; see `decoding_modes.py`
        self._blocks = StageBlocks(family, "vae_decoder", self._local.networks)

    def decoding_bytes(self, call: DecodeVideo) -> float:
        """Estimate the working memory that decoding takes. The factor `WORKSPACE_FACTOR` is a margin on top of the tensors."""
        return WORKSPACE_FACTOR * self._decoding.working_bytes(self._blocks.pipeline.vae, call.video)

    @torch.inference_mode()
    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        """Yield decoded frames, a few at a time. Progress counts frames."""
        (clip,) = call.clips
        latents = cast(TensorTree, clip).open(self._device)["latents"]
        done = 0

        def report() -> None:
            progress.advance(done, call.video.num_frames)

        for piece in self._decoding.frames(self._blocks, latents, report, partial(self._call_ranks, "decode_shard")):
            for part in piece.split(FRAMES_PER_COPY, dim=2):
                yield to_host(to_bytes(part))
            done += piece.shape[2]
            report()

    def normalized(self, clip: object) -> Float[Tensor, "1 C T h w"]:
        """Return a clip's latents, normalized as the transformer sees them. The denoiser's result has that form already."""
        return cast(TensorTree, clip).open(self._device)["latents"]


class ModularAudioDecoder:
    """The audio decoder stage, which runs the pipeline's audio decoding blocks."""

    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        self._device = device
        self._sample_rate = family.kind.sample_rate
        self._blocks = StageBlocks(family, "audio_decoder", load_networks(family, "audio_decoder", device=device))

    def run(self, call: DecodeAudio, progress: Progress) -> Waveform:
        chunks: list[Waveform] = []
        for clip in call.clips:
            made = self._blocks.run(cast(TensorTree, clip).open(self._device))
            chunks.append(Waveform(made["audio"].cpu().contiguous(), self._sample_rate))
            progress.advance(len(chunks), len(call.clips))
        return splice_audio(chunks, call.splices, frame_rate=call.video.frame_rate) if call.splices else chunks[0]
