"""Explain why some networks cannot be trained on real footage: they need labels that only synthetic scenes have."""

# For each such network or LoRA (a "part" of a model): the labels that it needs, and what to do instead. Each text
# continues the sentence in `missing_labels_error`.
NEEDED_LABELS = {
    "raft": "the true motion of every pixel; the shipped network serves every model, and so do torchvision's (flow_estimator)",
    "reward": "a verdict on each draft; without it the denoiser's own error chooses between drafts",
    "patterns": "the true move of the camera; --part cameras trains the moves of a new model on moving crops",
    "patterns_refiner": "the true move of the camera; --part cameras trains the moves of a new model on moving crops",
    "text_encoder": "the attributes that each caption states; a new model learns its projection and terms with the denoiser instead",
}


def missing_labels_error(part: str) -> str | None:
    """Return why a part cannot be trained on footage, or None."""
    return f"{part} needs labels that footage lacks: {NEEDED_LABELS[part]}" if part in NEEDED_LABELS else None
