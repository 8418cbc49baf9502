"""Run the commands of videos.md, and write the images that it shows: videos/frames/NAME.png has frames of NAME.mp4.

python docs/images.py http://127.0.0.1:8000
"""

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import av
import numpy as np
from PIL import Image, ImageDraw

VIDEOS = Path(__file__).parent / "videos"
FRAMES, GAP, WAVE = 7, 4, 32  # of a picture; pixels between two frames; the height of a waveform
WITH_WAVEFORM = ("heard",)


def main() -> None:
    parser = argparse.ArgumentParser(description="Makes the pictures of docs/videos/videos.md.")
    parser.add_argument("server", help="such as http://127.0.0.1:8000")
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"AIPROD_SERVER": parser.parse_args().server, "PATH": path}
    page = (VIDEOS / "videos.md").read_text(encoding="utf-8")
    with TemporaryDirectory() as folder:
        subprocess.run(["sh", "-ec", "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL))], cwd=folder, env=environment, check=True)
        for name in re.findall(r"\]\(frames/(\w+)\.png\)", page):
            image = strip(Path(folder) / f"{name}.mp4", has_waveform=name in WITH_WAVEFORM)
            image.quantize(128, Image.Quantize.FASTOCTREE, dither=Image.Dither.NONE).save(VIDEOS / f"frames/{name}.png", optimize=True)


def strip(video: Path, *, has_waveform: bool) -> Image.Image:
    """Return evenly spaced frames side by side."""
    with av.open(video) as container:
        frames = [frame.to_image() for frame in container.decode(video=0)]
    width, height = frames[0].size
    image = Image.new("RGB", (FRAMES * (width + GAP) - GAP, height + (WAVE if has_waveform else 0)), "white")
    for place in range(FRAMES):
        image.paste(frames[round(place * (len(frames) - 1) / (FRAMES - 1))], (place * (width + GAP), 0))
    if has_waveform:
        with av.open(video) as container:
            samples = np.abs(np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)]))
        for x, part in enumerate(np.array_split(samples / samples.max(), image.width - width), start=width // 2):
            middle, reach = height + WAVE / 2, float(part.max()) * (WAVE / 2 - 2)
            ImageDraw.Draw(image).line([(x, middle - reach), (x, middle + reach)], fill="teal")
    return image


if __name__ == "__main__":
    main()
