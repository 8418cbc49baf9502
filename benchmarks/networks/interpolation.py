"""Measure frame interpolation on real film, beside FFmpeg's minterpolate; writes results/interpolation.json.

python -m benchmarks.networks.interpolation

Of 21 frames, every second is dropped and rebuilt. Times are CPU seconds for each new frame.
"""

import json
import sys
import time
from collections.abc import Callable
from functools import partial

import cv2
import torch

from aiprod_components.architectures import make_family
from aiprod_components.devices.detection import CPU
from aiprod_components.finishing.motion import EstimateFlows, Flow, Image
from aiprod_components.stages.optical_flow import FlowEstimator
from benchmarks.measuring import save
from testbed.instruments.interpolation import Frames, interpolate, minterpolate, psnr_of_new_frames, read_clip

# Each with its first frame, width and height. The stage's constants were chosen on the first nine.
CLIPS = (
    ("bikes", 2, 640, 272),
    ("bikes", 140, 640, 272),
    ("bigbuckbunny", 30, 640, 360),
    ("carphone_pristine", 40, 176, 144),
    ("bikes", 36, 640, 272),
    ("bikes", 90, 640, 272),
    ("bikes", 200, 640, 272),
    ("bigbuckbunny", 90, 640, 360),
    ("carphone_pristine", 90, 176, 144),
    ("bikes", 162, 640, 272),
    ("carphone_pristine", 5, 176, 144),
    ("bigbuckbunny", 60, 1280, 704),
)


def network_flows() -> EstimateFlows:
    """Load the flow network that AIPROD ships."""
    stage = FlowEstimator(make_family("miniature"), device=CPU)

    def estimate(first: Image, second: Image) -> tuple[Flow, Flow]:
        forward, backward = stage.flow_of_tile(torch.cat([first, second]) / 255, both_ways=True)
        return forward, backward

    return estimate


def measure(double: Callable[[Frames], Frames], truth: Frames) -> dict[str, float]:
    started = time.process_time()
    doubled = double(truth[::2])
    seconds = (time.process_time() - started) / len(truth[1::2])
    return {"psnr": round(psnr_of_new_frames(doubled, truth), 2), "seconds": round(seconds, 3)}


def main() -> None:
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    methods = {"minterpolate": minterpolate, "dis": interpolate, "network": partial(interpolate, estimate=network_flows())}
    clips: dict[str, dict[str, dict[str, float]]] = {}
    for name, first, width, height in CLIPS:
        truth = read_clip(name, first=first, count=21, width=width, height=height)
        clips[f"{name} from {first}, {width}x{height}"] = {method: measure(double, truth) for method, double in methods.items()}
    save("interpolation", {"clips": clips}, packages=("torch", "opencv-python-headless", "av", "scikit-video"))
    sys.stdout.write(json.dumps(clips, indent=2) + "\n")


if __name__ == "__main__":
    main()
