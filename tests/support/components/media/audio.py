"""Make small audio files, in every accepted format."""

import io
from typing import cast

import av
import numpy as np
from av.audio.stream import AudioStream

# Container, codec, and by how many seconds the sound may start late or end early.
AUDIO_FILES: tuple[tuple[str, str, float], ...] = (
    ("wav", "pcm_s16le", 0.0),
    ("wav", "pcm_mulaw", 0.0),
    ("wav", "pcm_alaw", 0.0),
    ("aiff", "pcm_s16be", 0.0),
    ("aiff", "pcm_s24be", 0.0),
    ("caf", "pcm_s16le", 0.0),
    ("caf", "pcm_f32be", 0.0),
    ("flac", "flac", 0.0),
    ("mp3", "libmp3lame", 0.06),
    ("adts", "aac", 0.06),
    ("mp4", "aac", 0.03),
    ("webm", "libopus", 0.03),
    ("ogg", "libopus", 0.03),
)


def tone(seconds: float = 1.0, *, rate: int = 48_000, pitch: float = 440.0, channels: int = 2) -> np.ndarray:
    """A tone that gets louder; each further channel is quieter."""
    moments = np.arange(round(seconds * rate)) / rate
    wave = 0.8 * moments / seconds * np.sin(2 * np.pi * pitch * moments)
    return np.stack([wave / (number + 1) for number in range(channels)]).astype(np.float32)


def audio_file(wave: np.ndarray, *, container: str = "wav", codec: str = "pcm_s16le", rate: int = 48_000) -> bytes:
    file = io.BytesIO()
    layout = {1: "mono", 2: "stereo", 6: "5.1"}[len(wave)]
    with av.open(file, "w", format=container) as out:
        stream = cast(AudioStream, out.add_stream(codec, rate=rate, layout=layout))  # pyright: ignore[reportArgumentType]
        frame = av.AudioFrame.from_ndarray(wave, format="fltp", layout=layout)
        frame.sample_rate = rate
        coded = stream.codec_context
        fitting = av.AudioResampler(format=coded.format, layout=layout, rate=rate, frame_size=coded.frame_size)
        for part in fitting.resample(frame):
            out.mux(stream.encode(part))
        out.mux(stream.encode(None))
    return file.getvalue()


def sweep() -> np.ndarray:
    """A rising tone, so that no two moments are alike."""
    moments = np.arange(48_000) / 48_000
    wave = 0.7 * np.sin(2 * np.pi * (200 + 500 * moments) * moments)
    return np.stack([wave, wave / 2]).astype(np.float32)
