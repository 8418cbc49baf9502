"""Write a Wan 2.1 with random weights, of which a pass takes about half a second on two cores.

It has the heads, the ratio of the feed-forward, the levels of the VAE and the schedule of Wan 2.1 1.3B.
"""

import string
from pathlib import Path
from typing import Any

NAME = "Wan2.1-T2V-1.3B-Diffusers"  # SGLang chooses its pipeline by the folder's name
TEXT_WIDTH = 256
TRANSFORMER = {"num_attention_heads": 3, "attention_head_dim": 128, "ffn_dim": 2240, "num_layers": 7, "text_dim": TEXT_WIDTH}
TEXT_ENCODER = {"vocab_size": 512, "d_model": TEXT_WIDTH, "d_kv": 64, "num_heads": 4, "d_ff": 640, "num_layers": 2}
VAE = {"base_dim": 4, "dim_mult": [1, 1, 1, 1], "num_res_blocks": 0}


def write_model(parent: Path) -> Path:
    """Return the model's folder in `parent`, and write it unless it is there."""
    if ((folder := parent / NAME) / "model_index.json").is_file():
        return folder
    import diffusers
    import torch
    import transformers

    made: Any = diffusers
    text: Any = transformers
    pieces = [("<pad>", 0.0), ("</s>", 0.0), ("<unk>", 0.0), ("▁", -2.0), *((each, -3.0) for each in string.ascii_letters + string.digits)]
    torch.manual_seed(0)
    made.WanPipeline(
        tokenizer=text.T5Tokenizer(vocab=pieces, extra_ids=0),
        text_encoder=text.UMT5EncoderModel(text.UMT5Config(**TEXT_ENCODER)),
        transformer=made.WanTransformer3DModel(**TRANSFORMER),
        vae=made.AutoencoderKLWan(**VAE),
        scheduler=made.UniPCMultistepScheduler(prediction_type="flow_prediction", use_flow_sigmas=True, flow_shift=3.0),
    ).save_pretrained(folder)
    return folder
