"""Describe how each supported transformer class is built, in a `TransformerLayout`.

Step skipping, batching and sequence parallelism need this description. It uses two terms:

- A "block list" is an `nn.ModuleList` of transformer blocks, given by its attribute name.
- A "skipped pass" is a forward pass that reuses an earlier result instead of running the blocks.
"""

from dataclasses import dataclass, replace

# The transformer arguments with a batch dimension: one row for each request, or for each guidance pass.
BATCHED_ARGUMENTS = (
    "hidden_states",
    "timestep",
    "guidance",
    "control_hidden_states",
    "encoder_hidden_states",
    "encoder_hidden_states_image",
    "encoder_attention_mask",
    "pooled_projections",
)


@dataclass(frozen=True)
class TransformerLayout:
    """The structure of one transformer class.

    - `blocks`: the main block lists, in order. With the option `cache`, these blocks are skipped
      when their output would change little (see `stages/block_cache.py`).
    - `video_index`: the index of the video tokens (in an image model, the image tokens) in what a main block returns.
    - `returns_prompt`: whether a main block returns the prompt tokens too.
    - `early_blocks`: a block list that runs before `blocks`, while image and prompt tokens are still separate. It is
      left out only when the whole pass is skipped.
    - `text_first`: whether the prompt tokens come first when image and prompt tokens are joined after `early_blocks`.
    - `text_blocks`: a block list that processes only the prompt. A skipped pass leaves it out too.
    - `control_blocks`: VACE's parallel block list, whose outputs ("hints") are added to the video tokens.
    - `can_batch`: whether passes can be batched by concatenating the arguments in `BATCHED_ARGUMENTS`. That needs prompts of a fixed
      length, and no other argument that differs between requests.
    - `batches_guidance`: whether its pipeline computes both guidance passes as one batch of two rows.
    - `has_wan_layers`: whether it has Wan's layers, which `wan_blocks.py` fuses and `sequence.py` shards among ranks.
    """

    blocks: tuple[str, ...] = ("transformer_blocks",)
    video_index: int = 0
    returns_prompt: bool = False
    early_blocks: str | None = None
    text_first: bool = False
    text_blocks: str | None = None
    control_blocks: str | None = None
    can_batch: bool = False
    batches_guidance: bool = False
    has_wan_layers: bool = False


WAN = TransformerLayout(("blocks",), can_batch=True, has_wan_layers=True)
TRANSFORMER_LAYOUTS = {
    "WanTransformer3DModel": WAN,
    "WanVACETransformer3DModel": replace(WAN, control_blocks="vace_blocks"),
    "SkyReelsV2Transformer3DModel": WAN,
    "HunyuanVideo15Transformer3DModel": TransformerLayout(returns_prompt=True),
    "LTXVideoTransformer3DModel": TransformerLayout(can_batch=True, batches_guidance=True),
    "CogVideoXTransformer3DModel": TransformerLayout(returns_prompt=True, can_batch=True, batches_guidance=True),
    "MochiTransformer3DModel": TransformerLayout(returns_prompt=True, can_batch=True, batches_guidance=True),
    "Kandinsky5Transformer3DModel": TransformerLayout(("visual_transformer_blocks",), text_blocks="text_transformer_blocks"),
    "QwenImageTransformer2DModel": TransformerLayout(video_index=1, returns_prompt=True),
    "ZImageTransformer2DModel": TransformerLayout(
        ("layers",), early_blocks="noise_refiner", text_blocks="context_refiner", batches_guidance=True
    ),
    "FluxTransformer2DModel": TransformerLayout(
        ("transformer_blocks", "single_transformer_blocks"), video_index=1, returns_prompt=True, can_batch=True
    ),
    "Flux2Transformer2DModel": TransformerLayout(("single_transformer_blocks",), early_blocks="transformer_blocks", text_first=True),
}
