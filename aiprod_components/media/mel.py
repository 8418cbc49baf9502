"""Compute log-mel spectrograms, the input of audio VAEs."""

from functools import cache
from typing import Any, cast

import torch
from jaxtyping import Float
from torch import Tensor

SILENCE = 1e-5  # a mel band's magnitude is raised to at least this, so that its logarithm is finite


def log_mel(samples: Float[Tensor, "*C N"], *, window: int, hop: int, filters: Float[Tensor, "bins bands"]) -> Float[Tensor, "*C T bands"]:
    """Compute the log-mel spectrogram of N audio samples. `filters` comes from `mel_filters`.

    The T windows are `window` samples long, and are centred on every `hop`-th sample. For the first and last windows,
    the audio is mirrored at its ends.
    """
    hann = torch.hann_window(window, device=samples.device)
    magnitudes = torch.stft(samples.flatten(0, -2), window, hop, window=hann, pad_mode="reflect", return_complex=True).abs()
    return (magnitudes.transpose(1, 2) @ filters).clamp(min=SILENCE).log().unflatten(0, samples.shape[:-1])


@cache
def mel_filters(*, rate: int, window: int, bands: int) -> Float[Tensor, "bins bands"]:
    """Return the matrix that maps an FFT's frequency bins to `bands` bands on Slaney's mel scale.

    `rate` is the sample rate in Hz, and `window` is the FFT's length in samples.
    """
    from transformers.audio_utils import mel_filter_bank

    bins = window // 2 + 1
    lowest_hz = 0.0
    highest_hz = rate / 2
    filters = mel_filter_bank(bins, bands, lowest_hz, highest_hz, rate, norm="slaney", mel_scale="slaney")
    return torch.from_numpy(cast(Any, filters)).float()
