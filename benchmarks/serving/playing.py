"""Measure when a long video begins to play in the playground, in Chromium, as a share of the time that it takes to make.

python -m benchmarks.serving.playing [--frames 241 --size 128 --steps 30]   # benchmarks/results/playing.json; on a quiet machine
"""

import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

from playwright.sync_api import sync_playwright

from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.default_config import DEFAULT_CONFIG
from benchmarks.measuring import read_options, save

# Create a video, open it, and return the seconds until the player's time moves, and until the job is completed.
MAKE = """async body => {
  const began = performance.now(), seconds = () => (performance.now() - began) / 1000;
  const old = document.querySelector(".screen video"), options = { method: "POST", headers: { "content-type": "application/json" } };
  let video = await (await fetch("v1/videos", { ...options, body: JSON.stringify(body) })).json();
  if (!video.id) throw new Error(video.detail);
  location.hash = video.id;
  const playing = new Promise(resolve => {
    const timer = setInterval(() => {
      const player = document.querySelector(".screen video");
      if (player && player !== old && player.currentTime > 0) { clearInterval(timer); resolve(seconds()); }
    }, 20);
  });
  while (["queued", "in_progress"].includes(video.status)) video = await (await fetch(`v1/videos/${video.id}?wait=60`)).json();
  if (video.error) throw new Error(video.error.message);
  const made = seconds();
  return { made, playing: await playing };
}"""


def main() -> None:
    options = read_options(__doc__, frames=241, size=128, steps=30)
    body: dict[str, Any] = {"prompt": "a big orange ball orbits slowly", "size": f"{options.size}x{options.size}"}
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile() as log,
        running_server(DEFAULT_CONFIG, port=free_port(), log=log, data=Path(folder)) as server,
        sync_playwright() as playwright,
    ):
        program = os.environ.get("AIPROD_CHROMIUM") or shutil.which("chromium")
        page = playwright.chromium.launch(executable_path=program, args=["--no-sandbox", "--disable-gpu"]).new_page()
        page.goto(server.url)
        page.wait_for_selector("#field-prompt")
        page.evaluate(MAKE, body | {"num_frames": 37, "num_inference_steps": 1, "stream": True})  # starts the VAE encoder
        body |= {"num_frames": options.frames, "num_inference_steps": options.steps}
        streamed, plain = (page.evaluate(MAKE, body | {"stream": stream, "seed": seed}) for seed, stream in enumerate((True, False)))
    result = {
        **vars(options),
        "seconds_to_play": round(streamed["playing"], 2),
        "seconds_to_make": round(streamed["made"], 2),
        "seconds_to_make_without_stream": round(plain["made"], 2),
        "share": round(streamed["playing"] / min(streamed["made"], plain["made"]), 3),
    }
    save("playing", result, packages=("ray", "torch", "playwright"))


if __name__ == "__main__":
    main()
