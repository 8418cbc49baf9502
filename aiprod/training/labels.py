"""Explain why some networks cannot be trained on real footage: they need labels that only synthetic scenes have."""

# The parts of a model (networks or LoRAs) that need such labels. Each text continues the sentence in `missing_labels_error`.
# Before its semicolon it names the missing labels, and after the semicolon it says what to use instead.
NEEDED_LABELS = {
    # The optical-flow estimator.
    "raft": "the true motion of every pixel; the shipped network serves every model, and so do torchvision's (flow_estimator)",
    # The reward model, which scores drafts.
    "reward": "a verdict on each draft; without it the denoiser's own error chooses between drafts",
    # The miniature's camera LoRAs, for stage 1 and for stage 2. They are named after the patterned backgrounds that
    # they learn to draw, without which a camera move is invisible.
    "patterns": "the true move of the camera; --part cameras trains the moves of a new model on moving crops",
    "patterns_refiner": "the true move of the camera; --part cameras trains the moves of a new model on moving crops",
    # The text encoder. Its "terms" are embeddings for filming terms, such as "dolly zoom".
    "text_encoder": "the attributes that each caption states; a new model learns its projection and terms with the denoiser instead",
}


def missing_labels_error(part: str) -> str | None:
    """Return why a part cannot be trained on footage, or None."""
    return f"{part} needs labels that footage lacks: {NEEDED_LABELS[part]}" if part in NEEDED_LABELS else None
