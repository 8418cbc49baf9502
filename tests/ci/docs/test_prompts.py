"""The prompts of the quick start and of the guide come out, and warnings recommend the playground's judged ideas."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod.cli.demo import PROMPT, SETTINGS
from aiprod.training.miniature.playground_greetings import ideas_of
from aiprod.training.miniature.quality.examiner import Examiner
from aiprod_components.architectures import make_family
from aiprod_components.media.decode import decode_video
from aiprod_components.miniature.advice import EXAMPLES
from tests.support.commands import run
from tests.support.docs.pages import blocks, commands
from tests.support.judged import faults

# The guide's commands that need no server, with their seeds and given files.
GUIDE = [words[1:] for block in blocks("sh") if block.page == "videos" for words in commands(block.code) if words[1] == "generate"]
WINDOW = 33  # frames: the judge knows the motions of two seconds


def test_warnings_recommend_an_idea_in_each_language():
    examples = json.loads(EXAMPLES.read_text(encoding="utf-8"))
    assert len(examples) > 100 and [language for language, said in examples.items() if said["idea"] not in ideas_of(language)] == []


@pytest.mark.slow
def test_the_prompt_of_the_quick_start_comes_out():
    examiner = Examiner(make_family("miniature"))
    assert [fault for seed in (0, SETTINGS.seed, 7) for fault in faults(examiner.frames({"prompt": PROMPT, "seed": seed}), PROMPT)] == []


def clips_of(words):
    """What the judge reads of a command's result: a picture as a video at rest, of a retake its second half, else two seconds at a time."""
    file = Path(words[words.index("-o") + 1])
    if file.suffix == ".png":
        return [torch.from_numpy(np.array(Image.open(file).convert("RGB"))).expand(9, -1, -1, -1)]
    if file.suffix != ".mp4" or "optical_flow" in words:
        return []
    frames = decode_video(file.read_bytes())
    return [frames[17:]] if "retake" in words else [frames[at : at + WINDOW] for at in range(0, len(frames) - WINDOW + 1, 24)]


@pytest.mark.slow
def test_the_commands_of_the_guide_make_what_they_say(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    wrong = []
    for words in GUIDE:
        result = run(*words)
        assert result.exit_code == 0 and "demo model" not in result.stderr, result.output
        wrong += [(words[1], fault) for clip in clips_of(words) for fault in faults(clip, words[1])]
    assert wrong == []
