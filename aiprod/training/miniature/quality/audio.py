"""Measure the miniature's audio: how well the audio VAE reconstructs it, and whether it is in sync with the video.

In the training clips, an object makes a click whenever it bounces. The sync test compares the times of clicks and bounces.
The functions take an `Examiner`, which holds the model and generates videos with it.
"""

import math
from collections.abc import Sequence
from statistics import fmean, median
from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor
from torchmetrics.functional.image import structural_similarity_index_measure

from aiprod.training.miniature.dataset import FRAME_RATE
from aiprod.training.miniature.judge.reader import find_onsets, read_clip
from aiprod.training.miniature.objectives.audio import AUDIBLE_MOTIONS, render_waveforms
from aiprod.training.miniature.quality.examiner import NUM_FRAMES, Examiner, Metrics, held_out_caption, held_out_scenes
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.media.audio import read_audio
from aiprod_components.media.decode import decode_video
from aiprod_components.media.mel import SILENCE
from aiprod_components.media.output.encode import encode_audio
from aiprod_components.models.aiprod_v2.audio_vae import AudioVAE
from aiprod_components.tensors import Waveform
from aiprod_components.values import Footage, InputAudio, Video

SAMPLE_RATE = 16_000  # audio samples per second
SECONDS = NUM_FRAMES / FRAME_RATE  # duration of a clip

BounceAndClickTimes = tuple[Sequence[float], Sequence[float]]  # times in seconds of the visible bounces, and of the audible clicks


def audio_reconstruction(examiner: Examiner, *, count: int) -> Metrics:
    """Encode and decode the audio of held-out scenes, and return the SSIM between the original and the decoded log-mel spectrograms."""
    vae = cast(AudioVAE, examiner.family.load("audio_vae"))
    scenes = held_out_scenes(count, mix=SceneMix(motions=AUDIBLE_MOTIONS))
    spectrograms = vae.spectrogram(render_waveforms(scenes, seconds=SECONDS, rate=vae.config.sample_rate))
    with torch.inference_mode():
        decoded = vae.decode(vae.encode(spectrograms))
    value_range = -math.log(SILENCE)  # a log-mel value lies between log(SILENCE) and about 0
    similarity = cast(Tensor, structural_similarity_index_measure(decoded, spectrograms, data_range=value_range))
    return {"clips": count, "mel_ssim": round(float(similarity), 4)}


def audio_sync(examiner: Examiner, *, count: int) -> Metrics:
    """Measure whether audible clicks coincide with visible bounces.

    There are two tests. First, the model generates `count` videos together with their audio.
    Second, it generates half as many videos from given audio, with the pipeline `audio_to_video`.
    """
    generated = list[BounceAndClickTimes]()
    given = list[BounceAndClickTimes]()
    for index, scene in enumerate(held_out_scenes(count, mix=SceneMix(motions=("bounces",)))):
        request = {"prompt": held_out_caption(scene, index).text, "seed": index}
        video = examiner.make(request)
        samples = torch.from_numpy(read_audio(Footage(video.data), sample_rate=SAMPLE_RATE, start=0.0, seconds=SECONDS))
        generated.append((find_bounce_times(video), find_onsets(samples, sample_rate=SAMPLE_RATE)))
        if index < max(count // 2, 1):
            samples = render_waveforms([scene], seconds=SECONDS, rate=SAMPLE_RATE)
            audio = InputAudio(encode_audio(Waveform(samples, SAMPLE_RATE), container="wav"), SECONDS)
            video = examiner.make({**request, "pipeline": "audio_to_video", "sound": {"sound": audio}})
            given.append((find_bounce_times(video), find_onsets(samples[0], sample_rate=SAMPLE_RATE)))
    # The keys are the titles of the two tests in the results.
    return {"heard when it is seen": _agreement(generated), "seen when it is heard: `audio_to_video`": _agreement(given)}


def find_bounce_times(video: Video) -> list[float]:
    """Return the times, in seconds, at which a video's object bounces.

    Each is found between frames, by intersecting the lines of the fall and the rise around the object's lowest frame.
    """
    reading = read_clip(decode_video(video.data), frame_rate=FRAME_RATE)
    if not reading.things:
        return []
    ys = reading.things[0].track[:, 1]
    bounces = (_bounce_near(ys, frame) for frame in range(2, len(ys) - 2))  # in fractional frames
    return [bounce / FRAME_RATE for bounce in bounces if bounce is not None]


def _bounce_near(ys: Float[Tensor, " T"], frame: int) -> float | None:
    near = ys[frame - 2 : frame + 3]
    if not near.isfinite().all() or near.argmax() != 2 or near[2] - near[[0, 4]].max() < 1:
        return None
    falling, rising = near[1] - near[0], near[4] - near[3]
    met = (near[3] - 3 * rising - near[0]) / (falling - rising)  # in frames after the first of the five
    return frame - 2 + float(met.clamp(1, 3))


def _agreement(pairs: Sequence[BounceAndClickTimes]) -> Metrics:
    """Compare moments that were seen with moments that were heard. Those at a clip's ends cannot be told apart, and do not count."""
    inside = [(time, heard) for seen, heard in pairs for time in seen if 0.15 < time < SECONDS - 0.2]
    errors = [min((abs(time - click) for click in heard), default=SECONDS) * FRAME_RATE for time, heard in inside]
    return {
        "clips": len(pairs),
        "bounces": len(errors),
        "within_a_frame": round(fmean(error <= 1 for error in errors), 4) if errors else 0.0,
        "median_error": round(median(errors), 2) if errors else SECONDS * FRAME_RATE,
    }
