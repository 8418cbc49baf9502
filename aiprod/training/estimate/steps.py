"""Estimate the memory and FLOPs of one training step, for each part of a new model.

A part is what is trained in one go: a network, such as the VAE, or one phase of a network's training.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from math import ceil, prod

from aiprod.training.estimate.networks import (
    CAPTION_TOKENS,
    FLOAT32_BYTES,
    Grid,
    LayerCost,
    attention_flops,
    audio_vae_layers,
    backbone_layers,
    bridge_weights,
    lora_weights,
    tiny_decoder_layers,
    upsampler_layers,
    vae_layers,
    vocoder_layers,
)
from aiprod.training.objectives.audio_stream import AUDIO_DRAWS_PER_CLIP
from aiprod.training.objectives.backbones import GRID
from aiprod.training.objectives.flow import MAX_KEYFRAMES
from aiprod.training.pretrain.part_objectives import AUDIO_LATENTS, FULL_RESOLUTION_TOKEN_FACTOR
from aiprod.training.pretrain.part_recipes import CONDITIONING_PROBABILITIES, tiny_decoder_config
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PHASES
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import Crop
from aiprod_components.models.activations import BLOCK_INPUT_BYTES, IMAGE_BYTES_PER_LATENT, activation_bytes
from aiprod_components.models.configs import BackboneConfig

OPTIMIZER_MOMENTS = {"adamw": 2, "muon": 1}  # values of optimizer state per trained parameter
ATTENTION_BACKWARD_FACTOR = 2.5  # FLOPs of attention's backward pass relative to its forward pass; the kernel recomputes the scores
# Bytes that a block's cross-attention saves for the backward pass, per caption token and channel, by precision.
CAPTION_ACTIVATION_BYTES = {"float32": 16, "bfloat16": 14}
NO_GRAD_BYTES = 56  # temporary bytes of a block that runs without gradients, per token and channel


@dataclass(frozen=True)
class BatchCost:
    """Holds the cost of the forward and backward pass over one micro-batch."""

    clips: float  # number of clips
    flops: float
    layers: float  # number of times that a layer runs, forward or backward; each run takes CPU time to launch
    activations: float  # bytes of activations on the device when the backward pass begins
    remaining_activations: float = 0  # bytes of activations that are still on the device when the backward pass ends
    offloaded: float = 0  # bytes of activations that are offloaded to RAM

    def mixed(self, other: "BatchCost", *, fraction: float) -> "BatchCost":
        """Return the cost of a mix in which `fraction` of the batches cost `other`, and the rest cost `self`.

        Clips and FLOPs are averaged. The other fields are those of the batch with more activations.
        """
        larger = max(self, other, key=lambda each: each.activations)
        return replace(
            larger, clips=self.clips + fraction * (other.clips - self.clips), flops=self.flops + fraction * (other.flops - self.flops)
        )


@dataclass(frozen=True)
class PartCost:
    """Holds the cost of one micro-batch of a part, and the numbers of `trained` and `frozen` parameters on the device."""

    batch: BatchCost
    trained: float
    frozen: float = 0


@dataclass(frozen=True)
class StepNeeds:
    """Holds the cost of one optimizer step, over all its micro-batches."""

    clips: float
    flops: float
    layers: float
    peak: float  # peak bytes on the device
    on_host: float  # bytes in RAM
    copied: float  # bytes copied between the device and RAM
    checkpoint: float  # bytes of a checkpoint
    trained: float  # number of trained parameters


def step_needs(recipe: ModelRecipe, part: str, *, workers: int = 1) -> StepNeeds:
    settings = recipe.parts[part]
    work = PART_COSTS[part](recipe, part)
    batch = work.batch
    batches = settings.batch // settings.micro_batch
    weights = FLOAT32_BYTES * (work.trained + work.frozen)
    gradients = FLOAT32_BYTES * work.trained
    state = gradients * (1 + OPTIMIZER_MOMENTS[recipe.preset.optimizer])  # optimizer state and EMA
    if recipe.offloaded:
        peak = weights + batch.activations
        on_host = 2 * gradients + state + batch.offloaded
        copied = gradients + batches * (gradients + 2 * batch.offloaded)
    else:
        # The first micro-batch allocates its gradients while it frees its activations.
        peak = (
            weights
            + state
            + (batch.activations + gradients if batches > 1 else max(batch.activations, batch.remaining_activations + gradients))
        )
        on_host = copied = 0
    if workers > 1:
        peak += 2 * gradients  # DDP's buckets, and the gradients until they are copied there
    clips, flops, layers = (batches * each for each in (batch.clips, batch.flops, batch.layers))
    return StepNeeds(clips, flops, layers, peak, on_host, copied, checkpoint=gradients + state, trained=work.trained)


def latent_grid_of(recipe: ModelRecipe, *, is_half: bool) -> Grid:
    _, frames, height, width = GRID.shape_of(recipe.video)
    return (frames, height // 2, width // 2) if is_half else (frames, height, width)


def forward_flops(recipe: ModelRecipe, *, is_half: bool) -> float:
    """Return the FLOPs of one pass of the denoiser over a clip."""
    config = recipe.preset.backbone
    tokens = _tokens(config, latent_grid_of(recipe, is_half=is_half))
    return backbone_layers(config, tokens=tokens).flops + attention_flops(config, tokens=tokens)


def _tokens(config: BackboneConfig, latents: Grid) -> int:
    frames, height, width = latents
    return frames * height * ceil(width / config.patch)


def _number(recipe: ModelRecipe) -> int:
    """Return the bytes per value in matrix products."""
    return 2 if recipe.precision == "bfloat16" else FLOAT32_BYTES


def _narrowed(recipe: ModelRecipe, weights: float) -> float:
    """Return the bytes of the copies that autocast makes of weights, which wait for the backward pass too."""
    return 2 * weights if recipe.precision == "bfloat16" else 0


def _window(recipe: ModelRecipe, crop: Crop) -> Grid:
    size = recipe.size
    return min(crop.num_frames, size.num_frames), min(crop.side, size.height), min(crop.side, size.width)


def _plain(recipe: ModelRecipe, part: str, layers: LayerCost) -> PartCost:
    """Count a network without checkpointing, all of whose weights are trained."""
    rows = recipe.parts[part].micro_batch
    activations = rows * (layers.activations + 3 * layers.largest_activation) + _narrowed(recipe, layers.weights)
    return PartCost(BatchCost(rows, 3 * rows * layers.flops, 3 * layers.num_layers, activations), layers.weights, layers.buffers)


def _vae(recipe: ModelRecipe, part: str) -> PartCost:
    encoder, decoder = vae_layers(recipe.preset.vae, _window(recipe, recipe.vae_crop), number=_number(recipe))
    return _plain(recipe, part, encoder + decoder)


def _upsampler(recipe: ModelRecipe, part: str) -> PartCost:
    """Count the upsampler's step, in which the VAE first encodes each window at both sizes."""
    size = recipe.preset
    rows = recipe.parts[part].micro_batch
    frames, height, width = window = _window(recipe, size.upsampler_crop)
    encoder, decoder = vae_layers(size.vae, window, number=_number(recipe))
    low = (ceil(frames / GRID.time), height // GRID.space // 2, width // GRID.space // 2)
    work = _plain(recipe, part, upsampler_layers(size.upsampler, low, number=_number(recipe)))
    encoding = rows * _vae_working(encoder, window)
    batch = replace(
        work.batch,
        flops=work.batch.flops + 1.25 * rows * encoder.flops,
        layers=work.batch.layers + 2 * encoder.num_layers,
        activations=max(work.batch.activations, encoding),
    )
    return PartCost(batch, work.trained, work.frozen + _numbers(encoder + decoder))


def _preview(recipe: ModelRecipe, part: str) -> PartCost:
    """Count the preview's step, in which only the VAE computes, one window at a time and in float32."""
    window = _window(recipe, recipe.preset.vae_crop)
    rows = recipe.parts[part].micro_batch
    encoder, decoder = vae_layers(recipe.preset.vae, window, number=FLOAT32_BYTES)
    vae = encoder + decoder
    return PartCost(BatchCost(rows, rows * vae.flops, rows * vae.num_layers, _vae_working(vae, window)), trained=0, frozen=_numbers(vae))


def _tiny_decoder(recipe: ModelRecipe, part: str) -> PartCost:
    """Count the tiny decoder's step, in which the VAE first encodes and decodes each window."""
    rows = recipe.parts[part].micro_batch
    frames, height, width = window = _window(recipe, recipe.preset.vae_crop)
    encoder, decoder = vae_layers(recipe.preset.vae, window, number=_number(recipe))
    vae = encoder + decoder
    latents = (ceil(frames / GRID.time), height // GRID.space, width // GRID.space)
    work = _plain(recipe, part, tiny_decoder_layers(tiny_decoder_config(recipe), latents, number=_number(recipe)))
    batch = replace(
        work.batch,
        flops=work.batch.flops + rows * vae.flops,
        layers=work.batch.layers + vae.num_layers,
        activations=max(work.batch.activations, rows * _vae_working(vae, window)),
    )
    return PartCost(batch, work.trained, _numbers(vae))


def _vae_working(layers: LayerCost, window: Grid) -> float:
    """Return the bytes of a VAE's pass without gradients."""
    frames, height, width = window
    return 6 * layers.largest_activation + 4 * FLOAT32_BYTES * 3 * frames * height * width


def _numbers(layers: LayerCost) -> float:
    return layers.weights + layers.buffers


def _audio_vae(recipe: ModelRecipe, part: str) -> PartCost:
    return _plain(recipe, part, audio_vae_layers(recipe.preset.audio_vae, latents=AUDIO_LATENTS, number=_number(recipe)))


def _vocoder(recipe: ModelRecipe, part: str) -> PartCost:
    frames = AUDIO_LATENTS * 2**recipe.preset.audio_vae.halvings
    return _plain(recipe, part, vocoder_layers(recipe.preset.vocoder, frames=frames, number=_number(recipe)))


def _backbone(
    recipe: ModelRecipe, config: BackboneConfig, latents: Grid, *, rows: int, guides: float = 0, lora: int | None = None
) -> BatchCost:
    """Count a batch of a backbone with so many latent frames of `guides`. With `lora`, only so many numbers beside it are trained."""
    frames, _, width = latents
    tokens = _tokens(config, latents)
    appended = round(guides * tokens / frames)
    both = tokens + appended
    blocks = max(config.attention_blocks + config.convolution_blocks, 1)
    levels = 1 if width % config.patch else frames / tokens  # a row that does not fill its patches ends the sharing
    layers = backbone_layers(config, tokens=tokens, guides=appended)
    unit = rows * both * config.width
    is_frozen = lora == 0  # then keys and values need no gradients, and nothing before them is saved
    of_caption = rows * CAPTION_TOKENS * config.width * (2 * _number(recipe) if is_frozen else CAPTION_ACTIVATION_BYTES[recipe.precision])
    of_weights = _narrowed(recipe, layers.weights + (lora or 0))
    held = unit * activation_bytes(
        config, recipe.precision, is_trained=lora is None, checkpointing=recipe.checkpointing, levels_per_token=levels
    )
    if recipe.checkpointing:
        held += 2 * of_caption + of_weights / blocks
        inputs = unit * BLOCK_INPUT_BYTES * (blocks - 1)
        working = held - inputs
    else:
        held += (config.attention_blocks + (not is_frozen)) * of_caption + of_weights
        inputs = 0
        working = held / blocks
    offloaded = inputs if recipe.offloaded else 0
    forward = 1 + recipe.checkpointing
    flops = layers.flops * (forward + (2 if lora is None else 1)) + 2 * (lora or 0) * both * (forward + 2)
    flops += attention_flops(config, tokens=both) * (forward + ATTENTION_BACKWARD_FACTOR)
    return BatchCost(rows, rows * flops, layers.num_layers * (forward + 2), held - offloaded, working, offloaded)


def _with_stills(recipe: ModelRecipe, *, is_half: bool, rows: int, lora: int | None = None) -> BatchCost:
    """Count a batch of the denoiser, to some of which keyframes are appended."""
    config = recipe.preset.backbone
    latents = latent_grid_of(recipe, is_half=is_half)
    usual = _backbone(recipe, config, latents, rows=rows, guides=CONDITIONING_PROBABILITIES.stills * (1 + MAX_KEYFRAMES) / 2, lora=lora)
    return usual.mixed(_backbone(recipe, config, latents, rows=rows, guides=MAX_KEYFRAMES, lora=lora), fraction=0)


def _denoiser_weights(recipe: ModelRecipe) -> float:
    return backbone_layers(recipe.preset.backbone, tokens=0).weights


def _lora(recipe: ModelRecipe, *, with_convolutions: bool) -> int:
    return lora_weights(recipe.preset.backbone, rank=recipe.preset.rank, with_convolutions=with_convolutions)


def _phase(recipe: ModelRecipe, part: str) -> PartCost:
    rows = recipe.parts[part].micro_batch
    weights = _denoiser_weights(recipe)
    lora = _lora(recipe, with_convolutions=True) if part == "refinement" else None
    half = _with_stills(recipe, is_half=True, rows=rows, lora=lora)
    full = _with_stills(recipe, is_half=False, rows=max(rows // FULL_RESOLUTION_TOKEN_FACTOR, 1), lora=lora)
    batch = half.mixed(full, fraction=recipe.preset.full_fraction)
    return PartCost(batch, weights) if lora is None else PartCost(batch, lora, weights)


def _refiner(recipe: ModelRecipe, part: str) -> PartCost:
    rows = recipe.parts[part].micro_batch
    batch = _with_stills(recipe, is_half=False, rows=rows)
    upsampler = upsampler_layers(recipe.preset.upsampler, latent_grid_of(recipe, is_half=True), number=_number(recipe))
    return PartCost(replace(batch, flops=batch.flops + rows * upsampler.flops), _denoiser_weights(recipe), _numbers(upsampler))


def _distilled(recipe: ModelRecipe, part: str) -> PartCost:
    lora = _lora(recipe, with_convolutions=True)
    latents = latent_grid_of(recipe, is_half=True)
    return PartCost(
        _backbone(recipe, recipe.preset.backbone, latents, rows=recipe.parts[part].micro_batch, lora=lora), lora, _denoiser_weights(recipe)
    )


def _control(recipe: ModelRecipe, part: str) -> PartCost:
    lora = _lora(recipe, with_convolutions=False)
    latents = latent_grid_of(recipe, is_half=True)
    batch = _backbone(recipe, recipe.preset.backbone, latents, rows=recipe.parts[part].micro_batch, guides=latents[0], lora=lora)
    return PartCost(batch, lora, _denoiser_weights(recipe))


def _camera(recipe: ModelRecipe, part: str) -> PartCost:
    lora = _lora(recipe, with_convolutions=True)
    batch = _with_stills(recipe, is_half=True, rows=recipe.parts[part].micro_batch, lora=lora)
    if recipe.design.image_layers and not recipe.checkpointing:
        # This LoRA changes all image layers, so each saves its input and the LoRA's inner result. That doubles what they hold.
        latents = recipe.parts[part].micro_batch * prod(latent_grid_of(recipe, is_half=True))
        batch = replace(batch, activations=batch.activations + latents * IMAGE_BYTES_PER_LATENT[recipe.precision, False])
    return PartCost(batch, lora, _denoiser_weights(recipe))


def _audio(recipe: ModelRecipe, part: str) -> PartCost:
    """Count a step of the audio stream, beside a video pass without gradients. `listening` needs gradients through both."""
    size = recipe.preset
    rows = recipe.parts[part].micro_batch
    stream = recipe.preset.sound_stream
    latents = latent_grid_of(recipe, is_half=True)
    audio_latents = (round(recipe.video.seconds * size.audio_vae.latent_rate), 1, 1)
    unit = rows * _tokens(size.backbone, latents) * size.backbone.width
    look, listen = bridge_weights(stream)
    own = backbone_layers(stream.sound, tokens=0).weights + look
    frozen = _denoiser_weights(recipe) + audio_vae_layers(size.audio_vae, latents=1, number=FLOAT32_BYTES).weights
    bridges = stream.sound.attention_blocks
    if part == "listening":
        # Gradients end at the first bridge for the video, and at the second for the audio.
        video = _backbone(recipe, replace(size.backbone, attention_blocks=bridges - 1), latents, rows=rows, lora=0)
        audio = _backbone(recipe, replace(stream.sound, attention_blocks=max(bridges - 2, 0)), audio_latents, rows=rows, lora=0)
        activations = video.activations + audio.activations + unit * bridges * FLOAT32_BYTES + _narrowed(recipe, look + listen)
        batch = replace(video, flops=video.flops + audio.flops, layers=video.layers + audio.layers, activations=activations)
        return PartCost(batch, listen, frozen + own)
    audio = _backbone(recipe, stream.sound, audio_latents, rows=rows)
    watched = replace(size.backbone, convolution_blocks=0)
    tokens = _tokens(watched, latents)
    layers = backbone_layers(watched, tokens=tokens)
    flops = rows * (layers.flops + attention_flops(watched, tokens=tokens)) + AUDIO_DRAWS_PER_CLIP * audio.flops
    seen = unit * bridges * FLOAT32_BYTES
    following = AUDIO_DRAWS_PER_CLIP * (audio.activations + unit * bridges * _number(recipe) + _narrowed(recipe, look))
    activations = seen + max(following, unit * NO_GRAD_BYTES)
    return PartCost(
        BatchCost(rows, flops, layers.num_layers + AUDIO_DRAWS_PER_CLIP * audio.layers, activations, remaining_activations=activations / 3),
        own,
        frozen + listen,
    )


PART_COSTS: Mapping[str, Callable[[ModelRecipe, str], PartCost]] = {
    "vae": _vae,
    **dict.fromkeys(PHASES, _phase),
    "upsampler": _upsampler,
    "refiner": _refiner,
    "distilled": _distilled,
    "canny": _control,
    "flow": _control,
    "preview": _preview,
    "audio_vae": _audio_vae,
    "vocoder": _vocoder,
    "sound": _audio,
    "listening": _audio,
    "tiny_decoder": _tiny_decoder,
    **dict.fromkeys(OPTIONAL_CONTROLS, _control),
    **dict.fromkeys(CAMERA_PARTS, _camera),
}
