"""Do what a new user does, in the current folder: generate, split a film, train two steps, serve that model, and upload a video to it.
The server has the example plugin, which is installed from its own wheel.

`run` starts this in an environment that has only the wheels and their dependencies, so it imports nothing of the tests.
"""

import io
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import av
import numpy as np
import sentencepiece
import torch
from transformers import MT5Config, MT5ForConditionalGeneration

from aiprod_client import Client

TIMEOUT = 900  # seconds, to end what hangs
COLOURS = {"red": (200, 30, 30), "green": (20, 160, 60), "white": (235, 235, 235)}  # of the film's scenes
CAPTIONS = [f"a square moves on a {colour} background" for colour in COLOURS]
RATE, SCENE_FRAMES, SAMPLE_RATE = 16, 24, 48_000
TITLE = b"Caf\xe9"  # in Latin-1, as old editors write it


def aiprod(command):
    """Run a command, and show its output only if it fails."""
    began = time.monotonic()
    ended = subprocess.run(["aiprod", *shlex.split(command)], capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if ended.returncode:
        sys.exit(f"aiprod {command}: exit code {ended.returncode}\n{ended.stdout}{ended.stderr}")
    sys.stderr.write(f"{time.monotonic() - began:4.0f} s  aiprod {command}\n")


def count_frames(file):
    with av.open(file) as container:
        return sum(1 for _ in container.decode(video=0))


def write_film(path):
    """Write three scenes with a tone, and a title that is not UTF-8."""
    texture = np.random.default_rng(0).integers(0, 20, (96, 128, 1), np.uint8)
    with av.open(path, "w") as container:
        container.metadata["title"] = "Cafe"
        video = container.add_stream("libx264", rate=RATE, width=128, height=96)
        audio = container.add_stream("aac", rate=SAMPLE_RATE, layout="mono")
        for colour in COLOURS.values():
            for step in range(SCENE_FRAMES):
                pixels = texture + np.array(colour, np.uint8)
                pixels[32:64, 3 * step : 3 * step + 32] = (30, 30, 120)
                container.mux(video.encode(av.VideoFrame.from_ndarray(pixels, format="rgb24")))
        times = np.arange(len(COLOURS) * SCENE_FRAMES * SAMPLE_RATE // RATE, dtype=np.float32) / SAMPLE_RATE
        tone = av.AudioFrame.from_ndarray(0.3 * np.sin(2 * np.pi * 440 * times)[None], format="fltp", layout="mono")
        tone.sample_rate, tone.pts = SAMPLE_RATE, 0
        container.mux([*video.encode(None), *audio.encode(tone), *audio.encode(None)])
    path.write_bytes(path.read_bytes().replace(b"Cafe", TITLE))


def write_text_encoder(folder):
    """Write a tiny random mT5 in the files of google/mt5-base, so that the tour needs no hub."""
    folder.mkdir()
    words = io.BytesIO()
    ids = {"pad_id": 0, "eos_id": 1, "unk_id": 2, "bos_id": -1}
    sentencepiece.SentencePieceTrainer.train(
        sentence_iterator=iter(CAPTIONS * 20), model_writer=words, vocab_size=60, hard_vocab_limit=False, minloglevel=2, **ids
    )
    (folder / "spiece.model").write_bytes(words.getvalue())
    (folder / "tokenizer_config.json").write_text(json.dumps({"eos_token": "</s>", "unk_token": "<unk>", "pad_token": "<pad>"}))
    config = MT5Config(vocab_size=64, d_model=16, num_layers=2, num_heads=4, d_kv=4, d_ff=24, tokenizer_class="T5Tokenizer")
    config.save_pretrained(folder)
    torch.manual_seed(0)
    torch.save(MT5ForConditionalGeneration(config).state_dict(), folder / "pytorch_model.bin")


@contextmanager
def serving(model):
    """Yield the URL of `aiprod serve` once it is ready, and stop it as a service manager does."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    url, began = f"http://127.0.0.1:{port}", time.monotonic()
    command = ["aiprod", "serve", model, "--plugin", "example", "--port", str(port), "--data", "data"]
    with subprocess.Popen(command) as server, Client(url) as client:
        try:
            while not client.ready():
                if server.poll() is not None or time.monotonic() - began > TIMEOUT:
                    sys.exit("aiprod serve did not get ready")
                time.sleep(1)
            yield url
        finally:
            server.send_signal(signal.SIGTERM)


def main():
    os.environ |= {"HF_HUB_OFFLINE": "1", "RAY_USAGE_STATS_ENABLED": "0"}
    aiprod("doctor")
    aiprod("generate 'a big red ball bounces on a navy background' --local --frames 9 -o ball.mp4")
    assert count_frames("ball.mp4") == 9

    write_film(Path("film.mp4"))
    aiprod("data split film.mp4 -o clips")
    for clip, caption in zip(sorted(Path("clips").glob("*.mp4")), CAPTIONS, strict=True):
        clip.with_suffix(".txt").write_text(caption)

    write_text_encoder(Path("mt5"))
    aiprod("train clips --new-model tiny --output my-model --steps 2 text_encoder=./mt5 size.width=64 size.height=64 size.num_frames=17")

    with serving("my-model") as url:
        aiprod(f"generate '{CAPTIONS[0]}' --server {url} -o from-text.mp4")
        aiprod(f"generate '{CAPTIONS[1]}' --server {url} --reference-video film.mp4 --frames 17 -o from-video.mp4")
        aiprod(f"generate '{CAPTIONS[0]}' --server {url} --size 64x64 --set enlarge=2 -o enlarged.mp4")
    with av.open("enlarged.mp4") as enlarged:
        assert enlarged.streams.video[0].codec_context.width == 128
    assert count_frames("from-text.mp4") == count_frames("from-video.mp4") == 17


if __name__ == "__main__":
    main()
