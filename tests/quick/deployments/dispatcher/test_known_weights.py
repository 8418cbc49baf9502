"""Test which weights jobs are planned for, given what replicas have published and which calls they have refused."""

import pytest

from aiprod_components.errors import WeightsChangedError
from deployments.dispatcher import known_weights as module
from deployments.dispatcher.known_weights import KnownWeights
from deployments.messages.weights import StageWeights, WeightFingerprints


def published(fingerprint, *, family="family", at=0.0):
    return {"denoiser": StageWeights(family, fingerprint, None, None, at)}


def refusal(fingerprint):
    return WeightsChangedError("other weights", stage="denoiser", fingerprint=fingerprint)


@pytest.mark.parametrize(
    "weights", [WeightFingerprints("family"), WeightFingerprints("family", {"denoiser": "new", "vae_decoder": "newer"})]
)
def test_weights_survive_a_jobs_row(weights):
    assert WeightFingerprints.from_text(weights.to_text()) == weights
    assert (weights.of("refiner"), weights.of("denoiser")) == ("family", weights.own.get("denoiser", "family"))


def test_a_stage_has_the_weights_published_last_and_the_others_have_the_familys():
    known = KnownWeights("miniature", ["denoiser"])
    assert known.of_family("family") == WeightFingerprints("family")
    known.update(published("new"))
    assert known.of_family("family") == WeightFingerprints("family", {"denoiser": "new"})
    assert known.of_family("of other code") == WeightFingerprints("of other code")  # whose replicas have not told yet
    known.update(published("family", at=1.0))
    assert known.of_family("family") == WeightFingerprints("family")


def test_a_refusal_counts_until_the_stage_publishes_again_or_for_a_while(monkeypatch):
    known = KnownWeights("miniature", ["denoiser"])
    known.update(published("new"))
    known.note_refusal(refusal("old"))
    known.update(published("new"))
    assert known.of_family("family").of("denoiser") == "old"
    known.update(published("new", at=1.0))  # another replica has changed
    assert known.of_family("family").of("denoiser") == "new"
    known.note_refusal(refusal("old"))
    monkeypatch.setattr(module, "REFUSAL_TTL_SECONDS", -1.0)
    assert known.of_family("family").of("denoiser") == "new"
