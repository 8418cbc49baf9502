"""Caption clips with a vision-language model.

The model sees a few frames of each clip. The caption of NAME.mp4 is saved as NAME.txt in the same folder.
"""

import re
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import numpy as np
import torch
from jaxtyping import UInt8
from PIL import Image

from aiprod.training.data.files import MEDIA_ENDINGS, FileFinder, printable_name
from aiprod.training.data.hints import describe_ignored_hint, insert_names
from aiprod.training.data.prefetcher import prefetching
from aiprod.training.data.rows import Row
from aiprod_components.devices.cores import usable_cores
from aiprod_components.devices.detection import attention_for_any_length, lacks_bfloat16
from aiprod_components.errors import AiprodError, CheckpointError, ConfigError, shown
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import write_file
from aiprod_components.media.films import scan_video_file
from aiprod_components.models.pretrained import first_sentence, load_unmapped
from aiprod_components.models.text.tokenizer_files import check_vocabulary

FRAMES_PER_CLIP = 8  # evenly spaced frames that the model sees of each clip
FRAME_SIDE = 448  # longer side of those frames, in pixels
MAX_TOKENS = 300  # max length of a caption
MAX_SENTENCES = 5  # a longer caption is cut
MAX_TRANSLATED_TOKENS = 1200  # max length of a translated caption; non-Latin scripts take several times as many tokens as English
# Options of image processors that split an image into enlarged tiles.
# They are turned off, because the tiles of a clip's frames would fill the model's context window.
TILING_OPTIONS = ("do_image_splitting", "crop_to_patches", "split_image")
# The default models, both under Apache-2.0. LARGE_MODEL is made for sequences of frames, and follows instructions.
# It takes minutes per clip on a CPU, so SMALL_MODEL is the default unless a GPU has enough memory for LARGE_MODEL.
LARGE_MODEL, SMALL_MODEL = "Qwen/Qwen3-VL-4B-Instruct", "HuggingFaceTB/SmolVLM-256M-Instruct"
LARGE_WEIGHT_BYTES = 9e9  # size of LARGE_MODEL's weights in bfloat16
INFERENCE_BYTES = 2e9  # bytes of GPU memory that inference needs beside the weights
OTHER_MODEL_HINT = f"name another one, such as {SMALL_MODEL}"  # ends the error messages about an unusable model
# The instruction is short, because small models answer a long checklist with one word, or with the list itself.
INSTRUCTION = (
    "Describe in detail what {happens} in this {medium}, in three to five sentences. Say only what can be seen, such as the place, the "
    "light and the camera. Do not mention the {medium} itself."
)
# The instructions for a video, and for a single image.
VIDEO_INSTRUCTION = f"These are frames of one video, in their order. {INSTRUCTION.format(happens='happens', medium='video')}"
IMAGE_INSTRUCTION = INSTRUCTION.format(happens="is seen", medium="picture")
# Two parts of the regex PREAMBLES below: words for the clip itself, and verbs such as "shows".
MEDIUM_WORDS = (
    r"(short |brief )?(video|clip|footage|film|scene|image|picture|frame|sequence)s?( clip| sequence| in (this|the) (image|video))?"
)
SHOW_VERBS = r"((showcase|show|depict|capture|feature|present|display|portray|illustrate)s?|(begin|open|start)s? with|is of|is about)\b"
# Openings such as "This video shows", which are removed from captions.
# A model that is trained on captions with such openings would need them in every prompt.
PREAMBLES = re.compile(
    "|".join(
        (
            r"(sure|certainly|of course)[,!.]",
            rf"(in|throughout) (this|the|these) {MEDIUM_WORDS}(,|(?= (an?|the|some|two|three|we|i|you|one|there|it)\b))",
            rf"(this|the|these) {MEDIUM_WORDS} {SHOW_VERBS}",
            rf"an? {MEDIUM_WORDS}( of\b| showing| depicting|\.)",
            rf"it {SHOW_VERBS}",
            r"(we|i|you|one) can see( that)?\b",
            r"there (is|are)\b",
        )
    ),
    re.IGNORECASE,
)
# Text that models put between their sentences, and that is removed: "Here is a description:", list numbers and bullets.
ASIDES = re.compile(r"\bhere(['’]s| is| are)\b[^:.]*(\.\.\.)?:|^\s*(\d+[.)]|[-•])(?=\s|$)|(?<=: )1\.(?=\s|$)", re.IGNORECASE | re.MULTILINE)
# The beginning of an answer in which the model declines to describe the clip.
REFUSAL = re.compile(r"((i['’]m|i am) )?(sorry|unable)\b|i (can['’]?t|cannot|can not|won['’]t|apologi[sz]e)\b|as an ai\b", re.IGNORECASE)
THINK_START, THINK_END = "<think>", "</think>"  # the tags around a model's reasoning


class Captioner(Protocol):
    """Describes a clip from some of its frames, or responds to text alone."""

    max_concurrent_calls: int

    def describe(self, images: Sequence[Image.Image], instruction: str) -> str: ...


@dataclass(frozen=True)
class CaptionProblems:
    """Holds the problems of a captioning run, by clip name."""

    errors: dict[str, str] = field(default_factory=dict[str, str])  # why the clip got no caption
    unheeded: dict[str, str] = field(default_factory=dict[str, str])  # which part of the user's hint the caption ignores


def default_model(device: torch.device) -> str:
    """Return the best model that describes a clip within about a minute on this device."""
    if device.type != "cuda":
        return SMALL_MODEL
    weights = 2 * LARGE_WEIGHT_BYTES if lacks_bfloat16(device) else LARGE_WEIGHT_BYTES
    return LARGE_MODEL if torch.cuda.mem_get_info(device)[0] >= weights + INFERENCE_BYTES else SMALL_MODEL


def write_captions(rows: Sequence[Row], captioner: Captioner, *, hint: str = "", watch: Callable[[int], None]) -> CaptionProblems:
    """Write a caption beside each of these clips.

    `hint` tells the model what it cannot see, such as a name. `watch` is told how many clips are done.
    """
    return write_caption_files(with_caption_files(rows), captioner, hint=hint, watch=watch)


def with_caption_files(rows: Sequence[Row]) -> list[tuple[Row, Path]]:
    """Give each clip NAME.txt, or NAME.mp4.txt where the first is taken, or another clip would read it too."""
    folders = FileFinder()

    def file_of(video: Path) -> Path:
        file = video.with_suffix(".txt")
        namesakes = (each for each in folders.namesakes(video.parent, video.stem) if each != video)
        is_taken = _has_text(file) or any(each.suffix.lower() in MEDIA_ENDINGS for each in namesakes)
        return video.with_name(f"{video.name}.txt") if is_taken else file

    return [(row, file_of(row.video)) for row in rows]


def write_caption_files(
    targets: Sequence[tuple[Row, Path]], captioner: Captioner, *, hint: str, watch: Callable[[int], None]
) -> CaptionProblems:
    """Write each clip's caption into its file, unless that has one. Other cores decode the next clips while the model answers."""
    remarks = CaptionProblems()

    def write(decoded: tuple[tuple[Row, Path], Future[list[Image.Image]]]) -> None:
        (row, file), frames = decoded
        if _has_text(file):  # by the user meanwhile, or by a worker that was lost
            return
        try:
            images = frames.result()
            instruction = VIDEO_INSTRUCTION if len(images) > 1 else IMAGE_INSTRUCTION
            description = clean_caption(captioner.describe(images, f"{instruction} {hint}".strip()))
            if not description or REFUSAL.match(description):
                remarks.errors[row.name] = (
                    f"the model gave no description: {shown(description)}" if description else "the model said nothing"
                )
                return
            caption = insert_names(description, hint)
            if not _has_text(file):
                write_file(file, f"{caption}\n")
            if lacking := describe_ignored_hint(caption, hint):
                remarks.unheeded[row.name] = lacking
        except (AiprodError, OSError) as error:
            remarks.errors[row.name] = printable_name(str(error))

    with (
        prefetching(lambda target: sample_frames(target[0].video), targets, threads=usable_cores()) as decoded,
        prefetching(write, decoded, threads=captioner.max_concurrent_calls) as coming,
    ):
        for done, (_, written) in enumerate(coming, 1):
            written.result()
            watch(done)
    return remarks


def _has_text(file: Path) -> bool:
    try:
        return is_file(file) and bool(file.read_text(encoding="utf-8", errors="replace").strip())
    except OSError:  # what cannot be read is not overwritten
        return True


def clean_caption(text: str) -> str:
    """Return what a model says of a clip on one line: as many sentences as it was asked for, without phrases about the video itself.

    Its reasoning is left out. Chat templates open that block by themselves, so only its end is marked.
    """
    text = text.rpartition(THINK_END)[2].partition(THINK_START)[0]
    text = re.sub(r"\s+", " ", ASIDES.sub("", re.sub(r"[*#`]+", "", text))).strip().strip('"“”').strip()
    while found := PREAMBLES.match(text):
        text = text[found.end() :].strip()
    sentences = re.split(r"(?<=[.!?]) ", text[:1].upper() + text[1:])
    return " ".join(sentences[:MAX_SENTENCES])


def sample_frames(video: Path) -> list[Image.Image]:
    """Return evenly spaced frames of a clip, however long it is."""
    frames = list[UInt8[np.ndarray, "h w 3"]]()
    every = 1
    number = 0

    def see(at: float, image: UInt8[np.ndarray, "h w 3"]) -> None:
        nonlocal every, number
        if number % every == 0:
            frames.append(image)
        if len(frames) > 8 * FRAMES_PER_CLIP:
            del frames[1::2]
            every *= 2
        number += 1

    scan_video_file(video, thumbnail_side=FRAME_SIDE, on_frame=see)
    chosen = dict.fromkeys(np.linspace(0, len(frames) - 1, FRAMES_PER_CLIP).round().astype(int).tolist())
    return [Image.fromarray(frames[index]) for index in chosen]


def _load_processor(folder: Path, **options: Any) -> Any:
    """Load a model's processor. Its part for videos needs torchvision, and is left empty without that: frames are shown as images."""
    from transformers import PROCESSOR_MAPPING, AutoConfig, AutoProcessor
    from transformers.video_processing_utils import VideoProcessorMixin

    try:
        return AutoProcessor.from_pretrained(folder, **options)
    except ImportError:
        whole: Any = PROCESSOR_MAPPING[type(AutoConfig.from_pretrained(folder, **options))]

    class ForImages(whole):
        def check_argument_for_proper_class(self, argument_name: str, argument: Any) -> Any:
            """Skip the check of the video processor, which needs torchvision too."""
            return None if argument_name == "video_processor" else super().check_argument_for_proper_class(argument_name, argument)

    return ForImages.from_pretrained(folder, **options, video_processor=VideoProcessorMixin())


class LocalCaptioner:
    """Runs a vision-language model from a `transformers` folder. Code in the folder is never executed."""

    max_concurrent_calls = 1

    def __init__(self, folder: Path, *, device: torch.device) -> None:
        from transformers import AutoModelForImageTextToText

        local: dict[str, Any] = {"local_files_only": True, "trust_remote_code": False}
        # Many processors only emulate half precision, and old GPUs may refuse bfloat16.
        dtype = torch.float32 if device.type == "cpu" or lacks_bfloat16(device) else "auto"
        try:
            self._processor: Any = _load_processor(folder, **local)
            check_vocabulary(folder, self._processor.tokenizer)
            model, _ = load_unmapped(AutoModelForImageTextToText, folder, dtype=dtype)
        except ImportError as error:
            raise ConfigError(f"{folder} needs a package that is not installed: {first_sentence(error)}") from error
        except Exception as error:  # transformers raises anything for a folder that it does not understand
            reason = first_sentence(error)
            raise CheckpointError(f"{folder} is no vision-language model with its processor ({reason}); {OTHER_MODEL_HINT}") from error
        if getattr(self._processor, "chat_template", None) is None:
            raise CheckpointError(f"{folder} has no chat template, so it cannot be asked; {OTHER_MODEL_HINT}")
        images = getattr(self._processor, "image_processor", None)
        for option in TILING_OPTIONS:
            if hasattr(images, option):
                setattr(images, option, False)
        self._model = model.eval().requires_grad_(False).to(device)

    def describe(self, images: Sequence[Image.Image], instruction: str) -> str:
        content = [*({"type": "image", "image": image} for image in images), {"type": "text", "text": instruction}]
        inputs = self._processor.apply_chat_template(
            [{"role": "user", "content": content}], add_generation_prompt=True, tokenize=True, return_dict=True, return_tensors="pt"
        ).to(self._model.device, self._model.dtype)
        maximum = MAX_TOKENS if images else MAX_TRANSLATED_TOKENS
        with attention_for_any_length(self._model.device):
            # Without the penalty, small models repeat themselves.
            answer = self._model.generate(**inputs, max_new_tokens=maximum, do_sample=False, repetition_penalty=1.1)
        ids = answer[0, inputs["input_ids"].shape[1] :]
        text = self._processor.decode(ids, skip_special_tokens=True)
        is_thinking = self._processor.decode(inputs["input_ids"][0, -4:]).rstrip().endswith(THINK_START)
        if is_thinking and THINK_END not in text:
            return ""
        return text if len(ids) < maximum else text[: text.rfind(".") + 1] or text  # without the sentence that was cut off
