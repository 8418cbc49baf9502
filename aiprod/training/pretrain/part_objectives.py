"""Build the objective (network, loss and data source) for each part of a new model, and encode the clips that it needs.

A part is one network, such as the VAE, or one phase of the denoiser's training. A span is a run of consecutive frames
that is cut from a clip.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol

import torch

from aiprod.training.engine.loop import Observer, StepMetrics
from aiprod.training.engine.ranks import all_gather_items, count_ranks, own_rank, own_shard, wait_for_all
from aiprod.training.finetune.dataset import Watcher
from aiprod.training.objectives.audio import AudioVAEObjective, VocoderObjective
from aiprod.training.objectives.audio_stream import AudioStreamObjective
from aiprod.training.objectives.base import Objective, Workspace
from aiprod.training.objectives.distillation import DistillationObjective
from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.objectives.preview import PreviewObjective
from aiprod.training.objectives.tiny_decoder import TinyDecoderObjective
from aiprod.training.objectives.upsampler import UpsamplerObjective
from aiprod.training.objectives.vae import VAEObjective
from aiprod.training.pretrain.audio import AudioSource, AudioStore
from aiprod.training.pretrain.camera_moves import still_spans
from aiprod.training.pretrain.curriculum import spans_of_phase
from aiprod.training.pretrain.encoded import CAMERA_MOTION_VIEW, FULL_VIEW, HALF_VIEW, LatentStore
from aiprod.training.pretrain.footage import Footage, Span, pick_varied_spans
from aiprod.training.pretrain.part_recipes import recipe_of_round
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PARTS, PHASES
from aiprod.training.pretrain.pixels import FITTED_CROPS_PER_SPAN, HELD_OUT_SPANS, CropSource, FrameReader
from aiprod.training.pretrain.progress import TRAJECTORIES_FOLDER, Round
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import Crop
from aiprod.training.pretrain.sources import PairSource, SpanPool, SpanSource, Stores
from aiprod.training.pretrain.text import CachedPromptEncoder, HiddenStateCache
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.presence import is_file
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model

CAPTION_DROPOUT = 0.1  # fraction of the clips that are trained with an empty caption
# The caption dropout for control LoRAs, which learn to follow a reference video, such as a clip's edges. It is high
# because a caption describes the whole scene: a LoRA that always saw the caption would learn to ignore the reference.
CONTROL_DROPOUT = 0.5
# The upsampler trains on crops, but gets whole frames when it serves. So in this fraction of its batches, a crop may be
# the whole frame.
WHOLE_FRAME_FRACTION = 0.5
FULL_RESOLUTION_TOKEN_FACTOR = 4  # a clip has this many times more tokens at full resolution than at half resolution
AUDIO_LATENTS = 32  # latent frames per training example of the audio VAE and the vocoder
# The training processes (ranks) wait for each other whenever this many spans are encoded. If they waited only once, at
# the end, a fast rank would time out.
SPANS_PER_BARRIER = 1000
MAX_PREFETCHED_BATCHES = 4


class Trainable(Protocol):
    """Trains one part, with `folder` for its files, and returns the part's metrics on held-out clips.

    `watch` is called with the number of finished training steps. `observer` gets the warnings and the logged metrics.
    """

    def train(self, folder: Path, *, watch: Callable[[int], None], observer: Observer) -> StepMetrics: ...


class PartObjectives:
    """Builds the objectives of a run.

    `footage` has the run's clips and their spans. Spans are encoded into the folder `cache` when an objective first
    needs them, and the ranks share that work.
    `encoder` is the weights file of the VAE that encodes the spans. Cached latents are reused only for the same VAE.
    """

    def __init__(self, recipe: ModelRecipe, footage: Footage, *, cache: Path, encoder: Path, watcher: Watcher) -> None:
        self.recipe = recipe
        self.footage = footage
        self.reader = FrameReader([*footage.trained, *footage.held_out], threads=torch.get_num_threads())
        self._cache = cache
        self._encoder = encoder
        self._watcher = watcher
        self._size = recipe.preset
        self._device = torch.device(recipe.device)
        self._validation_spans = pick_varied_spans(footage.held_out, HELD_OUT_SPANS)
        # The spans for the phases of the denoiser's training. Pick at most one span for each example that those phases
        # will draw, so that a short run does not encode spans that it never uses.
        self._phase_spans = pick_varied_spans(
            footage.trained, sum(recipe.parts[phase].steps * recipe.parts[phase].batch for phase in PHASES)
        )
        self._audio_store = AudioStore(cache / "sounds", self._size.audio_vae.sample_rate)

    def count_steps(self, next_round: Round) -> int:
        """Return the number of steps of a round. The preview is always fitted anew, with all its steps."""
        return self.recipe.parts[next_round.part].steps if next_round.part == "preview" else next_round.steps

    def objective(self, next_round: Round, workspace: Workspace) -> Trainable:
        """Return the objective of a round. Training continues from the network in `workspace.weights`, if it exists."""
        makers: Mapping[str, Callable[[str, Any, Workspace], Trainable]] = {
            "vae": self._vae,
            **dict.fromkeys(PHASES, self._phase),
            "upsampler": self._upsampler,
            "refiner": self._refiner,
            "distilled": self._distilled,
            "canny": self._control,
            "flow": self._control,
            "preview": self._preview,
            "audio_vae": self._audio_vae,
            "vocoder": self._vocoder,
            "sound": self._audio,
            "listening": self._audio,
            "tiny_decoder": self._tiny_decoder,
            **dict.fromkeys(OPTIONAL_CONTROLS, self._control),
            **dict.fromkeys(CAMERA_PARTS, self._camera),
        }
        goes_on = is_file(workspace.weights / f"{PARTS[next_round.part].network}.safetensors")
        objective = makers[next_round.part](next_round.part, recipe_of_round(self.recipe, next_round, goes_on=goes_on), workspace)
        if isinstance(objective, Objective):
            objective.prefetch_threads = min(torch.get_num_threads(), MAX_PREFETCHED_BATCHES)
        return objective

    def _vae(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        crops = self._crops(part, self.recipe.vae_crop, seed=made.seed, half_fraction=0.3)
        return VAEObjective(made, workspace, crops, varied=replace(crops, crop=self._size.vae_crop, windows_a_span=FITTED_CROPS_PER_SPAN))

    def _phase(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        trained = self._phase_spans
        rows = self.recipe.parts[part].micro_batch
        full_fraction = self._size.full_fraction
        stores = self._encoded(workspace, HALF_VIEW, [*trained, *self._validation_spans])
        full = self._subset(part=part, limit=self._size.full_spans)
        self._encoded(workspace, FULL_VIEW, full)
        own = spans_of_phase(part, trained, folders=self.footage.folders, measures=stores.latents.measures)
        pools = [
            (SpanPool(HALF_VIEW, own, rows=rows), (1 - full_fraction) * self.recipe.phase_share),
            (SpanPool(HALF_VIEW, trained, rows=rows), (1 - full_fraction) * (1 - self.recipe.phase_share)),
            (SpanPool(FULL_VIEW, full, rows=max(rows // FULL_RESOLUTION_TOKEN_FACTOR, 1)), full_fraction),
        ]
        source = SpanSource(stores, pools, self._validation_spans, CAPTION_DROPOUT, made.accumulation)
        objective = FlowObjective(made, workspace, source, self._prompts(workspace, [*trained, *full], learns=part != "refinement"))
        if objective.model.image is not None and made.start_from is None:
            code = load_model(VideoVAE, VideoVAEConfig, workspace.weights / "vae").linear
            assert code is not None, "the VAE of every size has one"
            objective.model.image.set_code(code)
        return objective

    def _upsampler(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        vae = load_model(VideoVAE, VideoVAEConfig, workspace.weights / "vae").to(self._device)
        crops = replace(self._crops(part, self._size.upsampler_crop, seed=made.seed), whole_frame_fraction=WHOLE_FRAME_FRACTION)
        source = PairSource(crops, vae, self._device)
        return UpsamplerObjective(made, workspace, source)

    def _refiner(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        spans = self._subset(part=part, limit=self._size.full_spans)
        self._encoded(workspace, HALF_VIEW, [*spans, *self._validation_spans])
        source = self._source(part, workspace, FULL_VIEW, spans, self._validation_spans)
        return FlowObjective(made, workspace, source, self._prompts(workspace, spans))

    def _distilled(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        return DistillationObjective(
            made,
            workspace,
            self._source(
                part, workspace, HALF_VIEW, self._phase_spans, self._validation_spans[: self.recipe.parts[part].steps], dropout=0.0
            ),
            self._prompts(workspace, self._phase_spans),
            sigmas=self._size.model.distilled_sigmas,
            guidance_scale=self._size.model.guidance_scale,
            cache=workspace.output.parent / TRAJECTORIES_FOLDER / f"{self.recipe.parts[part].micro_batch}",
        )

    def _control(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        spans = self._subset(part=part, limit=self._size.spans_of(part), moving=True)
        unseen = pick_varied_spans(_moving(self._validation_spans), max(len(spans) // 8, 1))
        self._encoded(workspace, part, [*spans, *unseen])
        source = self._source(part, workspace, HALF_VIEW, spans, unseen, dropout=CONTROL_DROPOUT)
        return FlowObjective(made, workspace, source, self._prompts(workspace, spans))

    def _camera(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        spans = self._subset(part=part, limit=self._size.spans_of(part), moving=True)
        unseen = pick_varied_spans(_moving(self._validation_spans), max(len(spans) // 8, 1))
        motion_of = self._encoded(workspace, CAMERA_MOTION_VIEW, [*spans, *unseen]).latents.camera_motion
        still = still_spans(spans, motion_of)
        return FlowObjective(
            made, workspace, self._source(part, workspace, part, still, still_spans(unseen, motion_of)), self._prompts(workspace, still)
        )

    def _preview(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        crops = self._crops(part, self._size.vae_crop, seed=0, half_fraction=0.5)
        source = replace(crops, rows=self.recipe.parts[part].batch, windows_a_span=FITTED_CROPS_PER_SPAN)
        return PreviewObjective(made, workspace, source, batches=self.recipe.parts[part].steps)

    def _tiny_decoder(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        return TinyDecoderObjective(made, workspace, self._crops(part, self._size.vae_crop, seed=made.seed, half_fraction=0.3))

    def _audio_vae(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        return AudioVAEObjective(made, workspace, self._pieces(part))

    def _vocoder(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        return VocoderObjective(made, workspace, self._pieces(part))

    def _audio(self, part: str, made: Any, workspace: Workspace) -> Trainable:
        trained, unseen = self._spans_with_audio(part)
        source = self._source(part, workspace, HALF_VIEW, trained, unseen)
        return AudioStreamObjective(made, workspace, source, self._prompts(workspace, [*trained, *unseen]))

    def _subset(self, *, part: str, limit: int, moving: bool = False) -> list[Span]:
        """Return the spans that are encoded for a part: no more than it will see."""
        settings = self.recipe.parts[part]
        return pick_varied_spans(
            _moving(self.footage.trained) if moving else self.footage.trained, min(limit, settings.steps * settings.batch)
        )

    def _crops(self, part: str, crop: Crop, *, seed: int, half_fraction: float = 0.0) -> CropSource:
        trained = self.footage.trained
        rows = self.recipe.parts[part].micro_batch
        first = random.Random(seed).randrange(len(trained))
        return CropSource(self.reader, trained, self.footage.held_out, crop, rows, half_fraction, first_span=first)

    def _source(
        self, part: str, workspace: Workspace, view: str, spans: Sequence[Span], unseen: Sequence[Span], *, dropout: float = CAPTION_DROPOUT
    ) -> SpanSource:
        stores = self._encoded(workspace, view, [*spans, *unseen])
        return SpanSource(stores, [(SpanPool(view, spans, rows=self.recipe.parts[part].micro_batch), 1.0)], unseen, dropout)

    def _pieces(self, part: str) -> AudioSource:
        return AudioSource(
            self._audio_store,
            *self._spans_with_audio(part),
            AUDIO_LATENTS / self._size.audio_vae.latent_rate,
            self.recipe.parts[part].micro_batch,
        )

    def _spans_with_audio(self, part: str) -> tuple[list[Span], list[Span]]:
        """Return the trained and the held-out spans that have audio."""
        trained, unseen = ([span for span in spans if span.has_audio] for spans in (self.footage.trained, self.footage.held_out))
        trained = pick_varied_spans(trained, self.recipe.parts[part].steps * self.recipe.parts[part].batch)
        unseen = pick_varied_spans(unseen, HELD_OUT_SPANS)
        if missing := self._audio_store.missing(_own_clips([*trained, *unseen])):
            with self._watcher.progress_bar("reading audio", len(missing)) as watch:
                self._audio_store.add(missing, watch=watch, warn=self._watcher.warn, threads=torch.get_num_threads())
        wait_for_all()
        trained, unseen = ([span for span in spans if not self._audio_store.is_damaged(span)] for spans in (trained, unseen))
        if not trained:
            raise InvalidRequestError("no trained clip has audio that can be decoded; add a clip with audio", field="data")
        return trained, unseen

    def _encoded(self, workspace: Workspace, view: str, spans: Sequence[Span]) -> Stores:
        store = LatentStore(
            self._cache / "latents",
            self.reader,
            weights=workspace.weights,
            encoder=self._encoder,
            device=self._device,
            estimators=self.recipe.estimators,
        )
        missing = store.missing(view, _own_clips(spans))
        if maximum := max(all_gather_items([len(missing)])):
            with self._watcher.progress_bar(f"encoding clips ({view})", len(missing)) as watch:
                for first in range(0, maximum, SPANS_PER_BARRIER):
                    store.add(view, missing[first : first + SPANS_PER_BARRIER], watch=lambda done, first=first: watch(first + done))
                    wait_for_all()
        return Stores(store, self._audio_store)

    def _prompts(self, workspace: Workspace, spans: Sequence[Span], *, learns: bool = False) -> CachedPromptEncoder:
        store = HiddenStateCache(self._cache / "captions")
        captions = (caption for span in (*spans, *self._validation_spans) for caption in span.captions)
        if missing := store.missing(own_shard(list(dict.fromkeys(["", *captions])))):
            with self._watcher.progress_bar("encoding captions", len(missing)) as watch:
                store.add(missing, weights=workspace.weights, device=self._device, watch=watch)
        wait_for_all()
        return CachedPromptEncoder(store, workspace.weights, learns=learns, device=self._device)


def _own_clips(spans: Sequence[Span]) -> list[Span]:
    """Return this rank's shard of some spans. Those of a clip stay together, since they are decoded together."""
    return [span for span in spans if int(span.digest[-8:], 16) % count_ranks() == own_rank()]


def _moving(spans: Sequence[Span]) -> list[Span]:
    return [span for span in spans if span.video.num_frames > 1]
