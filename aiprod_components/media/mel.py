"""Compute log-mel spectrograms, the input of audio VAEs."""

from functools import cache
from typing import Any, cast

import torch
from jaxtyping import Float
from torch import Tensor

SILENCE = 1e-5  # the lowest value of a band, before the logarithm


def log_mel(samples: Float[Tensor, "*C N"], *, window: int, hop: int, filters: Float[Tensor, "bins bands"]) -> Float[Tensor, "*C T bands"]:
    """Compute a log-mel spectrogram with windows centred on every `hop`-th sample. The audio is mirrored at its ends."""
    hann = torch.hann_window(window, device=samples.device)
    magnitudes = torch.stft(samples.flatten(0, -2), window, hop, window=hann, pad_mode="reflect", return_complex=True).abs()
    return (magnitudes.transpose(1, 2) @ filters).clamp(min=SILENCE).log().unflatten(0, samples.shape[:-1])


@cache
def mel_filters(*, rate: int, window: int, bands: int) -> Float[Tensor, "bins bands"]:
    """Return the filters from frequencies to bands on Slaney's mel scale."""
    from transformers.audio_utils import mel_filter_bank

    filters = mel_filter_bank(window // 2 + 1, bands, 0.0, rate / 2, rate, norm="slaney", mel_scale="slaney")
    return torch.from_numpy(cast(Any, filters)).float()
