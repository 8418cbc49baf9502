"""Encode a span of a video (a run of consecutive frames) as one mp4 fragment, for streaming.

Spans can be encoded by different processes and in any order. Their fragments still play as one seamless video.
"""

import io
from collections.abc import Iterable, Iterator
from fractions import Fraction
from math import ceil, floor
from typing import Any

import av
import numpy as np
from av.audio.stream import AudioStream
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.media.output.encode import AUDIO_BITS_PER_SECOND, CHANNEL_LAYOUTS, peek_size
from aiprod_components.media.output.encoders import Encoder, Target, as_yuv
from aiprod_components.media.output.frame_threads import threads_for
from aiprod_components.tensors import Waveform
from aiprod_components.values import exact_rate

# FFmpeg's muxer options to write a header without samples, then one fragment whose packets keep their timestamps.
MUXER_OPTIONS = {"movflags": "empty_moov+frag_custom+frag_discont+default_base_moof+skip_trailer", "avoid_negative_ts": "disabled"}
PACKET_SAMPLES = 1024  # samples in one AAC packet
OVERLAP_PACKETS = 2  # the encoding of a packet depends on this many packets before and after it
# A fragment's audio ends this long before its frames do. The rest goes into the next fragment, because encoding it
# needs the audio that follows.
AUDIO_LAG_SECONDS = 0.25


def encode_fragment(
    chunks: Iterable[UInt8[Tensor, "B t H W 3"]],
    *,
    frame_rate: float,
    number: int,
    start: int,
    is_last: bool,
    audio: Waveform | None,
    audio_start: float,
    encoder: Encoder,
) -> bytes:
    """Encode a span of frames, and return an mp4 header followed by the fragment with the index `number`.

    `chunks` yields the span's frames, a few at a time. `start` is the index of the span's first frame in the whole video.
    `is_last` says that the span ends the video. `audio` begins at second `audio_start` of the whole video.
    """
    file = io.BytesIO()
    rate = exact_rate(frame_rate)
    end = start  # the index after the last frame that has been encoded
    chunks, height, width = peek_size(chunks)
    threads = threads_for(height=height, width=width)
    muxing = {**MUXER_OPTIONS, "fragment_index": str(number + 1)}  # mp4 counts fragments from 1
    with encoder.open(Target(file, muxing, width, height, rate, is_fragment=True)) as (container, stream):
        track = None if audio is None else container.add_stream("aac", rate=audio.sample_rate, options={"b": AUDIO_BITS_PER_SECOND})
        packets: list[Any] = []
        for chunk in chunks:
            for frame in threads.map(as_yuv, chunk[0].numpy()):
                frame.pts = end
                frame.time_base = 1 / rate
                packets += encoder.encode(stream, frame)
                end += 1
        packets += encoder.encode(stream, None)
        for packet in packets:
            packet.duration = 1
        if track is not None and audio is not None:
            # The fragment's audio is a range of AAC packets that lags `AUDIO_LAG_SECONDS` behind its frames. The last
            # fragment has all the rest.
            per_second = audio.sample_rate / PACKET_SAMPLES
            first_packet, end_packet = (max(floor((frame / rate - AUDIO_LAG_SECONDS) * per_second), 0) for frame in (start, end))
            if is_last:
                end_packet = ceil(end / rate * per_second)
            packets += _audio_packets(track, audio, range(first_packet, end_packet), begin=audio_start)
        container.mux(packets)
    return file.getvalue()


def _audio_packets(track: AudioStream, audio: Waveform, blocks: range, *, begin: float) -> Iterator[Any]:
    """Yield these packets of the whole video's audio. Their neighbours are encoded too, so that no packet is the encoder's first."""
    samples = audio.samples[0].clamp(-1, 1).numpy()
    origin = (blocks.start - OVERLAP_PACKETS) * PACKET_SAMPLES
    count = (len(blocks) + 2 * OVERLAP_PACKETS) * PACKET_SAMPLES
    places = np.arange(count) + origin - round(begin * audio.sample_rate)
    span = np.where((places >= 0) & (places < samples.shape[1]), samples.take(places, axis=1, mode="clip"), 0).astype(np.float32)
    track.codec_context.layout = CHANNEL_LAYOUTS[len(samples)]
    frame = av.AudioFrame.from_ndarray(np.ascontiguousarray(span), format="fltp", layout=CHANNEL_LAYOUTS[len(samples)])
    frame.sample_rate = audio.sample_rate
    frame.pts = 0
    frame.time_base = Fraction(1, audio.sample_rate)
    for packet in (*track.encode(frame), *track.encode(None)):
        packet.pts = packet.dts = at = origin + (packet.pts or 0)
        if at // PACKET_SAMPLES in blocks:
            yield packet


def header_bytes(data: bytes) -> int:
    """Return how many bytes come before the first fragment."""
    at = 0
    while at < len(data) and data[at + 4 : at + 8] != b"moof":
        at += int.from_bytes(data[at : at + 4], "big")
    return at
