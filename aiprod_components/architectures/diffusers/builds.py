"""Describe the structure of each supported transformer class, for step skipping, batching and sequence parallelism.

A `Build` is such a description. A "block list" is an `nn.ModuleList` of transformer blocks, given by its attribute
name. A "stream" is one of the token tensors that a block returns: the video tokens, and in some models the prompt
tokens. A "skipped pass" is a forward pass that reuses an earlier result instead of running the blocks.
"""

from dataclasses import dataclass, replace

# The transformer arguments with a batch dimension: one row for each request, or for each guidance pass.
ROWS = (
    *("hidden_states", "timestep", "guidance", "control_hidden_states"),
    *("encoder_hidden_states", "encoder_hidden_states_image", "encoder_attention_mask", "pooled_projections"),
)


@dataclass(frozen=True)
class Build:
    """The structure of one transformer class.

    - `blocks`: the block lists that the block cache may skip, in order. All return the same token streams.
    - `stream`: the index of the video tokens among these streams.
    - `has_text`: whether the blocks also return the prompt tokens.
    - `early_blocks`: a block list that runs before `blocks`, while image and prompt tokens are still separate. It is
      left out only when the whole pass is skipped.
    - `text_first`: whether the prompt tokens come first when image and prompt tokens are joined after `early_blocks`.
    - `text_blocks`: a list that only the prompt goes through, which a skipped pass does not need.
    - `control_blocks`: VACE's parallel block list, whose outputs ("hints") are added to the video tokens.
    - `has_rows`: whether passes can be batched by concatenating the arguments in `ROWS`. That needs prompts of a fixed
      length, and no other argument that differs between requests.
    - `guides_in_rows`: whether its pipeline computes both guidance passes as one batch of two rows.
    - `has_wan_layers`: whether it has Wan's layers, which `wan_blocks.py` fuses and `sequence.py` shards among ranks.
    """

    blocks: tuple[str, ...] = ("transformer_blocks",)
    stream: int = 0
    has_text: bool = False
    early_blocks: str | None = None
    text_first: bool = False
    text_blocks: str | None = None
    control_blocks: str | None = None
    has_rows: bool = False
    guides_in_rows: bool = False
    has_wan_layers: bool = False


WAN = Build(("blocks",), has_rows=True, has_wan_layers=True)
BUILDS = {
    "WanTransformer3DModel": WAN,
    "WanVACETransformer3DModel": replace(WAN, control_blocks="vace_blocks"),
    "SkyReelsV2Transformer3DModel": WAN,
    "HunyuanVideo15Transformer3DModel": Build(has_text=True),
    "LTXVideoTransformer3DModel": Build(has_rows=True, guides_in_rows=True),
    "CogVideoXTransformer3DModel": Build(has_text=True, has_rows=True, guides_in_rows=True),
    "MochiTransformer3DModel": Build(has_text=True, has_rows=True, guides_in_rows=True),
    "Kandinsky5Transformer3DModel": Build(("visual_transformer_blocks",), text_blocks="text_transformer_blocks"),
    "QwenImageTransformer2DModel": Build(stream=1, has_text=True),
    "ZImageTransformer2DModel": Build(("layers",), early_blocks="noise_refiner", text_blocks="context_refiner", guides_in_rows=True),
    "FluxTransformer2DModel": Build(("transformer_blocks", "single_transformer_blocks"), stream=1, has_text=True, has_rows=True),
    "Flux2Transformer2DModel": Build(("single_transformer_blocks",), early_blocks="transformer_blocks", text_first=True),
}
