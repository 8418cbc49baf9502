"""What the VAE encoder gets of a call with controls."""

from aiprod_components.stages.reference import apply_estimators, prepare_frames


def read_control(call, progress, *, family, device):
    return apply_estimators(prepare_frames(call, progress, family=family), progress, family=family, device=device)
