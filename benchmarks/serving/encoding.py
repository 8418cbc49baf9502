"""Measure the host's work from raw frames to stored files, on real footage: benchmarks/server.md.

python -m benchmarks.serving.encoding [--clip bikes] [--settings h264:veryfast:14,h265:ultrafast:14]

CPU seconds are those of all threads, so other work on the machine changes them little.
"""

import io
import sys
import tempfile
import time

import av
import numpy as np
import torch

from aiprod_components.calls import DecodeVideo
from aiprod_components.media.output.encoders import Encoder, as_yuv
from aiprod_components.media.output.options import Encoding
from aiprod_components.stages.video_file import FRAMES_PER_COPY, make_video
from aiprod_components.values import VideoShape
from benchmarks.measuring import circumstances, measured, read_options, table
from deployments.messages.orders import Publish
from deployments.replica.publish import publish
from deployments.storage.artifacts import ArtifactStore
from testbed.footage import real_frames

SETTINGS = "h264:auto:13.5,h264:auto:20,h264:ultrafast:18,h264:medium:14,h265:auto:14"
HEADS = ("`video_codec`", "`video_preset`", "`video_crf`", "CPU seconds", "MB", "luma PSNR, dB")


def store_video(frames: np.ndarray, encoding: Encoding) -> tuple[float, bytes]:
    """Hash, check, encode and store the frames as a replica does. Return the CPU seconds and the mp4."""
    count, height, width, _ = frames.shape
    call = DecodeVideo((), VideoShape(count, height, width, 24.0))
    chunks = iter(torch.as_tensor(frames)[None].split(FRAMES_PER_COPY, dim=1))
    with tempfile.TemporaryDirectory() as folder:
        store = ArtifactStore(f"file://{folder}")
        began = time.process_time()
        video = make_video(chunks, call, watermark=None, encoder=Encoder(encoding))
        publish(video, store=store, details=Publish("videos/video_1/1", "video_1", "any", "any"))
        return time.process_time() - began, video.data


def luma_psnr(frames: np.ndarray, data: bytes) -> float:
    height = frames.shape[1]
    errors: list[float] = []
    with av.open(io.BytesIO(data), "r") as container:
        for raw, decoded in zip(frames, container.decode(video=0), strict=True):
            wanted = as_yuv(raw).to_ndarray()[:height].astype(np.float32)
            errors.append(float(np.square(wanted - decoded.to_ndarray()[:height]).mean()))
    return float(10 * np.log10(255**2 / np.mean(errors)))


def main() -> None:
    options = read_options(__doc__, clip="bigbuckbunny", width=1280, height=704, frames=121, settings=SETTINGS)
    torch.set_num_threads(1)  # as in a replica's host threads
    frames = real_frames(options.frames, width=options.width, height=options.height, clip=options.clip)
    store_video(frames[:1], Encoding())  # loads what only the first video needs
    rows: list[tuple[str, ...]] = []
    for setting in options.settings.split(","):
        codec, preset, crf = setting.split(":")
        seconds, data = store_video(frames, Encoding(codec, preset, float(crf)))
        rows.append((codec, preset, crf, f"{seconds:.2f}", f"{len(data) / 1e6:.2f}", f"{luma_psnr(frames, data):.1f}"))
    sys.stdout.write(f"{table(HEADS, rows)}\n{measured(circumstances('av'))}\n")


if __name__ == "__main__":
    main()
