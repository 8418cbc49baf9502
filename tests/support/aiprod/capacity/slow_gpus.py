"""Let a tiny model be planned as if it were large."""

from aiprod.capacity.layouts import latency
from aiprod.capacity.rehearsal.runner import StageNeeds


def take_100_seconds_to_sample(monkeypatch):
    """Give every sampling 100 s of a card and other calls none to speak of, and simulate few arrivals."""

    def gpu_seconds(needs, _):
        attentions = sum(count for each, count in needs.operations.items() if each.kind == "attention")
        return 100.0 if attentions > 100 else 0.001

    monkeypatch.setattr(StageNeeds, "gpu_seconds", gpu_seconds)
    monkeypatch.setattr(StageNeeds, "launch_seconds", lambda *_: 0.0)
    monkeypatch.setattr(latency, "MIN_ARRIVALS", 40)
    monkeypatch.setattr(latency, "ARRIVALS_PER_GPU", 1)
