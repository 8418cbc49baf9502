"""Turn the colour tags of a video or an image (ITU-T H.273) into an ICC profile, for converting the pixels to sRGB.

FFmpeg is not used for this conversion, because loading FFmpeg takes longer than reading an image.
"""

from collections.abc import Callable
from functools import cache
from math import exp

from aiprod_components.media.readers.colour_profiles import Primaries, make_profile

UNSPECIFIED = 2  # the tag for an unspecified matrix, primaries or transfer curve
BT709, PAL, NTSC, SMPTE_240, BT2020, DCI_P3, DISPLAY_P3 = 1, 5, 6, 7, 9, 11, 12  # H.273's codes for colour primaries
WIDE_GAMUTS = (BT2020, DCI_P3, DISPLAY_P3)  # the other primaries are close to sRGB
LINEAR, PQ, HLG = 8, 16, 18  # H.273's codes for transfer curves

# HDR reference white, which is mapped to SDR white (ITU-R BT.2408).
PQ_WHITE_NITS = 203.0
HLG_WHITE = 0.265  # as a fraction of the scene's peak light; this corresponds to an HLG signal of 75 %
# The light, as a fraction of reference white, above which highlights are compressed. Clipping them would erase the
# detail in skies and lamps.
KNEE = 0.8

# The red, green and blue of each set of primaries, as ICC profiles state them: in XYZ, adapted to the white point
# D50.
PRIMARIES: dict[int, Primaries] = {
    BT709: ((0.43607, 0.22249, 0.01392), (0.38515, 0.71687, 0.09708), (0.14307, 0.06061, 0.71410)),
    PAL: ((0.45525, 0.23228, 0.01453), (0.3676, 0.70782, 0.10487), (0.14136, 0.0599, 0.70549)),
    **dict.fromkeys((NTSC, SMPTE_240), ((0.41629, 0.22168, 0.01365), (0.3932, 0.70328, 0.09133), (0.15471, 0.07504, 0.71993))),
    DCI_P3: ((0.48616, 0.22668, -0.0008), (0.32385, 0.71033, 0.04324), (0.15419, 0.06298, 0.78247)),
    BT2020: ((0.67348, 0.27905, -0.00194), (0.16566, 0.67534, 0.02998), (0.12505, 0.04561, 0.79686)),
    DISPLAY_P3: ((0.51512, 0.24120, -0.00105), (0.29198, 0.69225, 0.04189), (0.15710, 0.06657, 0.78407)),
}


@cache
def profile_of(primaries: int, transfer: int) -> bytes | None:
    """Return the colour profile of a video's or an image's tags (ITU-T H.273), or None where sRGB is close enough."""
    # `HDR_LIGHT`, below, maps each HDR transfer curve to a function that converts its signal to linear light.
    if transfer in HDR_LIGHT:
        return make_profile(PRIMARIES.get(primaries, PRIMARIES[BT2020]), HDR_LIGHT[transfer])
    if transfer == LINEAR:
        return make_profile(PRIMARIES.get(primaries, PRIMARIES[BT709]), lambda signal: signal)
    return make_profile(PRIMARIES[primaries], _sdr_light) if primaries in WIDE_GAMUTS else None


def _compress(light: float) -> float:
    """Tone-map linear light (1 is reference white): leave it unchanged up to `KNEE`, and let it approach 1 above."""
    above = max(light - KNEE, 0.0)
    return min(light, KNEE) + above / (1 + above / (1 - KNEE))


def _hlg_light(signal: float) -> float:
    """Convert a hybrid log-gamma signal (ITU-R BT.2100) to linear light.

    A display of 334 nits is assumed. Its system gamma is 1, so the displayed light is proportional to the scene's light.
    """
    a, b, c = 0.17883277, 0.28466892, 0.55991073  # the standard's constants
    scene_light = signal**2 / 3 if signal <= 0.5 else (exp((signal - c) / a) + b) / 12
    return _compress(scene_light / HLG_WHITE)


def _pq_light(signal: float) -> float:
    """Convert a perceptual quantizer signal (SMPTE ST 2084) to linear light. The numbers are the standard's constants."""
    root = signal ** (1 / 78.84375)
    nits = 10_000 * (max(root - 0.8359375, 0.0) / (18.8515625 - 18.6875 * root)) ** (1 / 0.1593017578125)
    return _compress(nits / PQ_WHITE_NITS)


def _sdr_light(signal: float) -> float:
    return signal / 12.92 if signal <= 0.04045 else ((signal + 0.055) / 1.055) ** 2.4


HDR_LIGHT: dict[int, Callable[[float], float]] = {HLG: _hlg_light, PQ: _pq_light}
