"""Compute the seconds of work whose time others have published."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import yaml

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.runner import StageNeeds
from aiprod_components.files.written_values import Strict
from testbed.instruments.true_size import FolderOf, Workload, count

# The first two are of tuned servers. A plain one is compared with `reference: true`, which is a looser match.
Group = Literal["fitted", "held out", "plain"]


class Published(Strict):
    """A published time: of a `share` of one `step` of the plan, or of the whole video."""

    title: str
    card: str
    seconds: float
    by: str
    group: Group
    source: str
    note: str
    model: str
    fields: Mapping[str, Any]
    options: Mapping[str, Any] = {}
    step: str | None = None
    share: float = 1.0

    def rehearse(self, folder_of: FolderOf) -> Mapping[str, StageNeeds]:
        return count(Workload(self.title, self.model, self.fields), folder_of, **self.options)

    def compute(self, steps: Mapping[str, StageNeeds]) -> float:
        """Return the computed seconds of the part that was timed."""
        timed = steps.values() if self.step is None else [steps[self.step]]
        gpu = find_gpu(self.card)
        return self.share * sum(needs.seconds(gpu) for needs in timed)


_WRITTEN = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text(encoding="utf-8"))
PUBLISHED = {name: Published.model_validate(fields) for name, fields in _WRITTEN.items()}
