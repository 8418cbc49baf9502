"""Encode training clips and captions into the inputs of Wan's transformer, exactly as diffusers' pipelines compute them."""

from functools import cached_property
from typing import Any

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.diffusers.text_encoder import DiffusersPromptEncoder
from aiprod_components.calls import EncodePrompt
from aiprod_components.families.training import LATENTS_KEY
from aiprod_components.local import NoProgress
from aiprod_components.tensors import PromptEmbeds, TensorTree
from aiprod_components.values import VideoShape

# Image-to-video models have extra inputs: the conditioning channels, and for Wan 2.1 the CLIP image embeddings.
# These are their keys in the result of `encode_clip`.
CONDITION_KEY = "condition"
IMAGE_EMBEDS_KEY = "image_embeds"
PATCH = 2  # one token of the transformer covers PATCH x PATCH positions of a latent frame


def as_tokens(latents: Float[Tensor, "B c T h w"]) -> Float[Tensor, "B C T H W"]:
    """Fold each 2 x 2 patch of latents into channels, so that there is one position for each transformer token.

    The result has C = 4 * c channels, and its height and width are H = h / 2 and W = w / 2.
    """
    return rearrange(latents, "b c t (h y) (w x) -> b (c y x) t h w", y=PATCH, x=PATCH)


def as_latents(tokens: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B c T h w"]:
    return rearrange(tokens, "b (c y x) t h w -> b c t (h y) (w x)", y=PATCH, x=PATCH)


class WanCodec:
    """Encodes clips and captions for training. Each encoder is loaded at its first use."""

    def __init__(self, family: DiffusersFamily, device: torch.device) -> None:
        self._family = family
        self._device = device

    @torch.inference_mode()
    def encode_clip(self, pixels: UInt8[Tensor, "1 T H W 3"], video: VideoShape) -> dict[str, Tensor]:
        frames = rearrange(pixels.to(self._device), "b t h w c -> b c t h w") / 255 * 2 - 1
        encoded = {LATENTS_KEY: as_tokens(self._encode(frames))}
        # An image-to-video model is conditioned on the clip's first frame. Some models are conditioned on the last frame too.
        # The family's required request fields say which frames the model needs. This maps each field to its frame's index.
        frame_of_field = {"image": 0, "last_frame": -1}
        known_frames = [frame for field, frame in frame_of_field.items() if field in self._family.required_fields]
        if known_frames:
            encoded[CONDITION_KEY] = self._condition(frames, known_frames)
            if self._family.has("image_encoder"):
                images = [Image.fromarray(pixels[0, frame].numpy()) for frame in known_frames]
                encoded[IMAGE_EMBEDS_KEY] = self._embed_images(images)
        return {name: tensor.cpu() for name, tensor in encoded.items()}

    def _encode(self, frames: Float[Tensor, "1 3 T H W"]) -> Float[Tensor, "1 c t h w"]:
        """Encode frames, and normalize the latents by the VAE's mean and standard deviation."""
        mean, deviation = self._statistics
        return (self._vae.encode(frames).latent_dist.mode() - mean) / deviation

    def _condition(self, frames: Float[Tensor, "1 3 T H W"], given: list[int]) -> Float[Tensor, "1 c t h w"]:
        """Return the conditioning channels: a mask of the `given` frames, and the latents of a video whose other frames are grey.

        The grey frames must pass through the VAE, since their latents are not zero.
        """
        known = torch.zeros(frames.shape[2], device=self._device)
        time = self._family.grid.time
        known[given] = 1
        latents = self._encode(frames * known[:, None, None])
        mask = rearrange(torch.cat([known[:1].expand(time - 1), known]), "(t c) -> 1 c t 1 1", c=time)  # the first latent has one frame
        return torch.cat([mask.expand(-1, -1, -1, *latents.shape[3:]), latents], dim=1)

    def _embed_images(self, images: list[Image.Image]) -> Float[Tensor, "images N E"]:
        """Return the CLIP embeddings of images."""
        processor, encoder = self._clip
        return encoder(**processor(images=images, return_tensors="pt").to(self._device), output_hidden_states=True).hidden_states[-2]

    @torch.inference_mode()
    def encode_prompt(self, text: str) -> PromptEmbeds:
        """Leave out the zeros with which the pipeline pads: they would take 4 MB for each caption."""
        ((padded, _),) = self._text_encoder.run(EncodePrompt(text, None), NoProgress()).open(torch.device("cpu"))
        embeds = padded[:, : int(padded[0].any(dim=-1).nonzero().max()) + 1].clone()
        return PromptEmbeds(embeds, torch.ones(embeds.shape[:2], dtype=torch.bool))

    def for_decoder(self, latents: Float[Tensor, "1 C T H W"]) -> TensorTree:
        mean, deviation = self._statistics
        return TensorTree.of(((as_latents(latents).to(self._device) * deviation + mean,), {}))

    @cached_property
    def _statistics(self) -> tuple[Tensor, Tensor]:
        config = self._vae.config
        mean, deviation = torch.tensor([config.latents_mean, config.latents_std], device=self._device)[..., None, None, None]
        return mean, deviation

    @cached_property
    def _vae(self) -> Any:
        return load_part(self._family, "vae").to(self._device)

    @cached_property
    def _clip(self) -> tuple[Any, Any]:
        return load_part(self._family, "image_processor"), load_part(self._family, "image_encoder").to(self._device)

    @cached_property
    def _text_encoder(self) -> DiffusersPromptEncoder:
        return DiffusersPromptEncoder(self._family, device=self._device)
