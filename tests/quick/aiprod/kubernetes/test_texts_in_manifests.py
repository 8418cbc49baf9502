"""A text stays a text on its way from an option to Kubernetes."""

from aiprod.kubernetes.cluster.manifests import read_manifests
from aiprod.kubernetes.overlay.renderer import dump, manifest
from tests.support.aiprod.kubernetes.manifests import needs_kubectl

# Without quotes, Kubernetes reads the first as other types, and PyYAML the second.
NOT_FOR_KUBERNETES = ["0X1f", "0B11", "0O7", "0o17", "1_0e3", "12e4567", "+_1", "-.INF", "2027-1-2", "2027-1-2 3:4:5", "y", "N"]
NOT_FOR_PYYAML = ["2026-02-30", "=", "<<", "0x_", "0x" + "F" * 40, "1.0e+999", "1:30", "no", "~", ""]
TEXTS = NOT_FOR_KUBERNETES + NOT_FOR_PYYAML


def test_texts_that_look_like_other_types_are_quoted():
    assert dump([{"texts": TEXTS}]).splitlines()[1:] == [f"- '{text}'" for text in TEXTS]


@needs_kubectl
def test_texts_and_numbers_pass_through_kustomize(tmp_path):
    values = [*TEXTS, 31, 0.5, True]
    (tmp_path / "thing.yaml").write_text(dump([manifest("v1", "Thing", "ours", values=values)]))
    (tmp_path / "kustomization.yaml").write_text("resources: [thing.yaml]")
    (thing,) = read_manifests(str(tmp_path), namespace="videos")
    assert thing.body["values"] == values
