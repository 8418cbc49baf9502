"""Score a video against its prompt with VideoReward (Liu et al. 2025, arXiv 2501.13918), loaded from a folder that the operator provides.

VideoReward is a Qwen2-VL model that reads a video and an instruction. The instruction contains the prompt and three
special tokens. A linear head turns the hidden states of these tokens into three scores: visual quality, motion
quality and text alignment. docs/videos/judging.md lists the files of the folder.
"""

import ast
from pathlib import Path
from typing import Any, Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from pydantic import AliasPath, BaseModel, Field, PositiveFloat, PositiveInt, ValidationError
from torch import Tensor

from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import VIDEO_REWARD_FILES
from aiprod_components.files.file_changes import FileSnapshot
from aiprod_components.files.unfinished_downloads import check_torch_file
from aiprod_components.models.pretrained import LOAD_ERRORS, first_sentence
from aiprod_components.models.text.tokenizer_files import read_tokenizer
from aiprod_components.values import VideoShape

ASPECTS = ("VQ", "MQ", "TA")  # visual quality, motion quality, text alignment
REWARD_TOKENS = [f"<|{aspect}_reward|>" for aspect in ASPECTS]
INSTRUCTION_VARIABLE = "DETAILED_PROMPT_WITH_SPECIAL_TOKEN"  # the variable in the folder's prompt_template.py that holds the instruction
PROMPT_PLACEHOLDER = "{text_prompt}"  # the placeholder for the video's prompt in that instruction
# Qwen2-VL's chat template, up to the end of the instruction. Attention is causal, so what would follow changes no
# score.
CHAT_TEMPLATE = (
    "<|im_start|>system\nYou are a helpful assistant.<|im_end|>\n<|im_start|>user\n<|vision_start|>{video}<|vision_end|>{instruction}"
)
# Qwen2-VL's minimums: the frames of a video, and the pixels of a frame.
MIN_FRAMES = 4
MIN_FRAME_PIXELS = 128 * 28 * 28


class Settings(BaseModel, frozen=True):
    """The fields of model_config.json that scoring needs. The rest of the file describes the training.

    The `Literal` fields serve only to refuse variants of VideoReward that this module does not support.
    """

    fps: PositiveFloat = Field(validation_alias=AliasPath("data_config", "fps"))
    num_frames: PositiveInt | None = Field(default=None, validation_alias=AliasPath("data_config", "num_frames"))
    max_pixels: PositiveInt = Field(validation_alias=AliasPath("data_config", "max_frame_pixels"))
    template: Literal["detailed_special"] = Field(validation_alias=AliasPath("data_config", "prompt_template_type"))
    sampling: Literal["uniform"] = Field(default="uniform", validation_alias=AliasPath("data_config", "sample_type"))
    outputs: Literal[1] = Field(validation_alias=AliasPath("model_config", "output_dim"))
    lora_alpha: float = Field(validation_alias=AliasPath("peft_lora_config", "lora_alpha"))
    rslora: Literal[False] = Field(default=False, validation_alias=AliasPath("peft_lora_config", "use_rslora"))
    # Each aspect's mean and standard deviation.
    statistics: dict[str, float] = Field(default={}, validation_alias="inference_config")


class VideoReward:
    """Loads VideoReward from a folder onto a device. Raises CheckpointError, which names the folder, the problem and the fix."""

    def __init__(self, folder: Path, *, device: torch.device) -> None:
        def refuse(why: str) -> CheckpointError:
            way_out = "fetch its files as docs/videos/judging.md says, or leave reward out"
            return CheckpointError(f"reward {folder} is not a folder of VideoReward ({why}); {way_out}")

        if missing := [pattern for pattern in VIDEO_REWARD_FILES if not any(folder.glob(pattern))]:
            raise refuse(f"it lacks {', '.join(missing)}")
        try:
            self._settings = Settings.model_validate_json((folder / "model_config.json").read_bytes())
            self._instruction = _read_instruction(folder / "prompt_template.py")
            self._tokenizer: Any = read_tokenizer(folder / "base")
            self._tokenizer.add_tokens(REWARD_TOKENS, special_tokens=True)
            network, head = _load_network(folder, alpha=self._settings.lora_alpha, vocabulary=len(self._tokenizer), device=device)
        except ValidationError as error:
            problem = error.errors()[0]
            raise refuse(f"model_config.json {'.'.join(map(str, problem['loc']))}: {problem['msg']}") from error
        except (*LOAD_ERRORS, SyntaxError, EOFError) as error:
            raise refuse(first_sentence(error)) from error
        self._network = network.to(device)
        self._head = head.to(device)

    def frames_of(self, video: VideoShape) -> list[int]:
        """Return the numbers of the frames that are looked at: evenly spaced, and an even count, since a token covers two."""
        count = self._settings.num_frames or max(video.num_frames / video.frame_rate * self._settings.fps, MIN_FRAMES)
        return torch.linspace(0, video.num_frames - 1, 2 * max(round(count / 2), 1)).round().long().tolist()

    def score(self, frames: UInt8[Tensor, "T H W 3"], prompt: str) -> float:
        """Return a number from 0 to 1, which is 0.5 where the three rewards are at their means."""
        return self.rewards(frames, prompt).mean().sigmoid().item()

    @torch.inference_mode()
    def rewards(self, frames: UInt8[Tensor, "T H W 3"], prompt: str) -> Float[Tensor, "3"]:
        """Return the rewards of `ASPECTS`, in standard deviations from their means."""
        device = self._head.device
        vision = self._network.config.vision_config
        patches, grid = to_patches(frames.to(device), vision, max_pixels=self._settings.max_pixels)
        instruction = self._instruction.replace(PROMPT_PLACEHOLDER, prompt.replace("<|", "< |"))  # a prompt must not spell special tokens
        chat = CHAT_TEMPLATE.format(video="<|video_pad|>" * (len(patches) // vision.spatial_merge_size**2), instruction=instruction)
        tokens: list[int] = self._tokenizer.encode(chat, add_special_tokens=False)
        hidden = self._network(
            input_ids=torch.tensor([tokens], device=device),
            # VideoReward numbers the video's tokens like text, not by time, row and column as Qwen2-VL does.
            position_ids=torch.arange(len(tokens), device=device).expand(3, 1, -1),
            pixel_values_videos=patches.to(device),
            video_grid_thw=torch.tensor([grid], device=device),
            use_cache=False,
        ).last_hidden_state
        places = [tokens.index(token) for token in self._tokenizer.convert_tokens_to_ids(REWARD_TOKENS)]
        known = self._settings.statistics
        mean, deviation = torch.tensor([[known.get(f"{aspect}_mean", 0.0), known.get(f"{aspect}_std", 1.0)] for aspect in ASPECTS]).T
        return ((hidden[0, places].float() @ self._head).cpu() - mean) / deviation


def to_patches(frames: UInt8[Tensor, "T H W 3"], vision: Any, *, max_pixels: int) -> tuple[Float[Tensor, "N D"], tuple[int, int, int]]:
    """Return the input of Qwen2-VL's vision tower, and its number of patches in time, height and width.

    The video processor of `transformers` does the same, but needs torchvision.
    """
    from transformers.models.qwen2_vl.image_processing_pil_qwen2_vl import smart_resize
    from transformers.utils.constants import OPENAI_CLIP_MEAN, OPENAI_CLIP_STD

    side = vision.patch_size
    merged = vision.spatial_merge_size
    pair = vision.temporal_patch_size
    height, width = smart_resize(frames.shape[1], frames.shape[2], side * merged, min(MIN_FRAME_PIXELS, max_pixels), max_pixels)
    pixels = F.interpolate(rearrange(frames, "t h w c -> t c h w") / 255, (height, width), mode="bicubic", antialias=True).clamp(0, 1)
    mean, deviation = torch.tensor([OPENAI_CLIP_MEAN, OPENAI_CLIP_STD], device=frames.device)[..., None, None]
    layout = "(t pair) c (h row y) (w column x) -> (t h w row column) (c pair y x)"
    patches = rearrange((pixels - mean) / deviation, layout, pair=pair, row=merged, column=merged, y=side, x=side)
    return patches, (len(frames) // pair, height // side, width // side)


def _read_instruction(file: Path) -> str:
    """Return the instruction that the model was trained with. Its authors publish it in a Python file, which is parsed and never run."""
    for statement in ast.parse(file.read_bytes()).body:
        match statement:
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Constant(value=str(text))) if name == INSTRUCTION_VARIABLE:
                if all(text.count(part) == 1 for part in (*REWARD_TOKENS, PROMPT_PLACEHOLDER)):
                    return text
            case _:
                pass
    raise ValueError(f"{file.name} has no {INSTRUCTION_VARIABLE} with {', '.join(REWARD_TOKENS)} and {PROMPT_PLACEHOLDER}")


def _load_network(folder: Path, *, alpha: float, vocabulary: int, device: torch.device) -> tuple[Any, Float[Tensor, " D"]]:
    """Return Qwen2-VL and the head, from the checkpoint of the highest step."""
    from transformers import Qwen2VLConfig, Qwen2VLModel

    file = max(folder.glob("checkpoint-*/model.pth"), key=lambda file: (len(file.parent.name), file.parent.name))
    check_torch_file(file)
    with FileSnapshot([file]).reading():
        saved = torch.load(file, map_location="cpu", weights_only=True)
    weights = _merge_lora(saved, alpha=alpha)
    weights.pop("lm_head.weight", None)
    if (head := weights.pop("rm_head.weight", None)) is None:
        raise ValueError("its weights lack rm_head.weight")
    config: Any = Qwen2VLConfig.from_pretrained(folder / "base", local_files_only=True)
    config.text_config.vocab_size = vocabulary
    dtype = torch.bfloat16 if device.type == "cuda" else torch.float32
    load: Any = Qwen2VLModel.from_pretrained
    network, report = load(None, config=config, state_dict=weights, dtype=dtype, output_loading_info=True)
    if missing := sorted(report["missing_keys"]):  # `transformers` fills these with random numbers
        raise ValueError(f"its weights lack {', '.join(missing[:3])}")
    return network.eval().requires_grad_(False), head[0].float()


def _merge_lora(saved: dict[str, Tensor], *, alpha: float) -> dict[str, Tensor]:
    """Add the LoRA of a whole PEFT model to its weights, and name these as `Qwen2VLModel` does. They are taken out of `saved`."""
    merged: dict[str, Tensor] = {}
    for name in [name for name in saved if ".lora_" not in name]:
        weight = saved.pop(name)
        module, is_adapted, _ = name.partition(".base_layer.weight")
        own = name.removeprefix("base_model.model.").removeprefix("model.").replace(".base_layer", "")
        own = f"language_model.{own}" if own.startswith(("embed_tokens.", "layers.", "norm.")) else own
        merged[own] = weight
        if is_adapted:
            down, up = (saved[f"{module}.lora_{factor}.default.weight"].float() for factor in "AB")
            merged[own] = torch.addmm(weight.float(), up, down, alpha=alpha / len(down))
    return merged
