"""Describe the structure of each supported transformer class, as step skipping, batching and sequence parallelism need to know it."""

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
    - `early_blocks`: a list before them, in which image and prompt tokens are still separate. Only a skipped pass leaves it out.
    - `text_first`: whether the prompt tokens come first when the two are then joined.
    - `text_blocks`: a list that only the prompt goes through, which a skipped pass does not need.
    - `control_blocks`: a parallel list of blocks, whose hints are added to the video tokens.
    - `has_rows`: whether passes can be batched and split along `ROWS`: prompts have one length, and nothing else differs by row.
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
