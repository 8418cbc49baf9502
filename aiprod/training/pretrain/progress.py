"""Track a pretraining run's progress in its folder: which parts have ended, their steps left, and their latest weights.

A model is trained part by part. A part is a network such as the VAE, or one phase of the denoiser's training (`parts.py`).
A round is one stretch of training of a part. A part that has ended gets another round when it is given more steps.

    runs/NAME/PART/            checkpoints while it trains, log.jsonl, samples/, then weights/ and result.json
    runs/NAME/PART/round-2/    the same, for its second round
    runs/NAME/model/           links to the latest weights, from which the next part reads
    runs/NAME/set-aside/1/     parts that were started over, with the recipe that they had
"""

import shutil
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import count, takewhile
from math import ceil
from pathlib import Path

from aiprod.training.engine.checkpoints import list_checkpoints, remove_checkpoints, saved_step
from aiprod.training.engine.starts import RECIPE_FILE
from aiprod.training.pretrain.parts import PARTS
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.files.presence import exists, is_file
from aiprod_components.files.user_files import sync, write_file
from aiprod_components.files.written_values import Strict

RESULT_FILE = "result.json"
WEIGHTS_FOLDER = "weights"
SAMPLES_FOLDER = "samples"
MODEL_FOLDER = "model"
SET_ASIDE_FOLDER = "set-aside"  # folder for parts that were started over
CACHE_FOLDER = "cache"  # folder for training data that is computed once and reused
CACHE_SUBFOLDERS = ("latents", "captions", "sounds")
TRAJECTORIES_FOLDER = "trajectories"  # folder for the teacher model's sampling trajectories during distillation, beside the weights
NEW_MODEL_CARD_FOLDER = "card"  # folder for a new model card, if the user has edited the card in the output folder
INSTALLED_FILE = "installed.json"  # digests of the files that the run has written into the user's output folder
PATH_FILE = ".place"  # holds the run's own path at its last start, so that a copy of the folder can be recognized
ANEW_FILE = "anew.txt"  # lists the parts that the user last started over, with the option `--anew`
# The folder of the weights that the run starts from. Despite its name, it holds either the text encoder or a whole model.
INITIAL_WEIGHTS_FOLDER = "text"
# Everything that pretraining adds to a run's folder.
RUN_ENTRIES = (
    *PARTS,
    INITIAL_WEIGHTS_FOLDER,
    MODEL_FOLDER,
    CACHE_FOLDER,
    SET_ASIDE_FOLDER,
    ANEW_FILE,
    NEW_MODEL_CARD_FOLDER,
    INSTALLED_FILE,
    PATH_FILE,
)
# If a part is trained further, the parts that work with it must adapt. Each is trained again for this fraction of its steps.
ADAPTING_FRACTION = 0.1


class Result(Strict):
    """Records the result of a finished round of a part."""

    steps: int  # the part's total steps in the recipe, over all rounds so far
    held_out: dict[str, float]  # the losses on held-out clips
    psnr: float | None = None  # `psnr` and `ssim` are measured only for the VAE
    ssim: float | None = None
    # The round's place among the rounds of all parts, in the order in which they ended: 0 for the first.
    # If two stored results have the same `serial`, the order of PARTS decides which round counts as later.
    serial: int = 0


@dataclass(frozen=True)
class Round:
    """Describes a round that is still to be trained. `number` is 1 for a part's first round."""

    part: str
    number: int
    steps: int
    folder: Path


@dataclass(frozen=True)
class Progress:
    """Reads and updates the progress of the run in `folder`."""

    folder: Path

    @property
    def model(self) -> Path:
        """The folder with links to the latest weights of all parts."""
        return self.folder / MODEL_FOLDER

    def weights_of(self, part: str) -> Path:
        """Return the weights of a part's first round."""
        return self.folder / part / WEIGHTS_FOLDER

    def has_begun(self, part: str) -> bool:
        return self.has_ended(part) or bool(list_checkpoints(self.folder / part))

    def has_ended(self, part: str) -> bool:
        """Return whether a part has ended at least once."""
        return is_file(self.folder / part / RESULT_FILE)

    def result_of(self, part: str) -> Result:
        """Return the result of a part's last round that has ended."""
        return _read_result(self._ended(part)[-1])

    def folders_of(self, part: str) -> list[Path]:
        """Return the folders of a part's rounds, with the one that has not ended."""
        ended = self._ended(part)
        return [*ended, self._folder_of(part, len(ended) + 1)]

    def steps_taken(self, part: str) -> int:
        ended = self.result_of(part).steps if self.has_ended(part) else 0
        return ended + saved_step(self.folders_of(part)[-1])

    def rounds_left(self, recipe: ModelRecipe, *, anew: Collection[str] = ()) -> dict[str, Round]:
        """Return the next round of each part that needs one, if the parts `anew` begin again."""
        results = {part: self.result_of(part) for part in recipe.trained_parts if self.has_ended(part) and part not in anew}
        left: dict[str, Round] = {}
        for part in recipe.trained_parts:
            steps = recipe.parts[part].steps
            if part not in results:
                left[part] = Round(part, 1, steps, self._folder_of(part, 1))
                continue
            others = [other for other in recipe.adapts_to(part) if other in recipe.trained_parts]
            is_stale = any(other in left or results[other].serial > results[part].serial for other in others)
            if (more := max(steps - results[part].steps, ceil(ADAPTING_FRACTION * steps) if is_stale else 0)) > 0:
                number = len(self._ended(part)) + 1
                left[part] = Round(part, number, more, self._folder_of(part, number))
        return left

    def latest_weights(self) -> list[Path]:
        """Return the folders of weights of all rounds that have ended, the latest last."""
        return [folder / WEIGHTS_FOLDER for folder in self.ended_rounds((INITIAL_WEIGHTS_FOLDER, *PARTS))]

    def ended_rounds(self, parts: Iterable[str]) -> list[Path]:
        """Return the folders of these parts' rounds that have ended, the latest last."""
        return sorted((folder for part in parts for folder in self._ended(part)), key=lambda folder: _read_result(folder).serial)

    def end(self, folder: Path, result: Result) -> None:
        """Note that the round in a folder has ended, and free the disk of all that only resuming it needs."""
        sync(*(folder / WEIGHTS_FOLDER).rglob("*"), folder / WEIGHTS_FOLDER)
        serial = max((_read_result(weights.parent).serial + 1 for weights in self.latest_weights()), default=0)
        write_file(folder / RESULT_FILE, result.model_copy(update={"serial": serial}).model_dump_json(indent=2, exclude_none=True))
        remove_checkpoints(folder)
        shutil.rmtree(folder / TRAJECTORIES_FOLDER, ignore_errors=True)

    def is_beginning_anew(self, named: Sequence[str]) -> bool:
        """Return whether these parts were the last to begin anew, and have not all ended since: the command is repeated after a crash."""
        file = self.folder / ANEW_FILE
        return is_file(file) and set(file.read_text().split()) == set(named) and not all(map(self.has_ended, named))

    def set_aside(self, parts: Sequence[str], *, named: Sequence[str]) -> Path:
        """Move these parts out of the way, so that the `named` ones begin anew. Return where they are."""
        place = next(place for number in count(1) if not exists(place := self.folder / SET_ASIDE_FOLDER / str(number)))
        place.mkdir(parents=True)
        shutil.copyfile(self.folder / RECIPE_FILE, place / RECIPE_FILE)
        for part in reversed(parts):  # after a crash in between, no part is left without what it was built on
            (self.folder / part).rename(place / part)
        sync(place)
        write_file(self.folder / ANEW_FILE, "\n".join(named))
        return place

    def _folder_of(self, part: str, number: int) -> Path:
        return self.folder / part if number == 1 else self.folder / part / f"round-{number}"

    def _ended(self, part: str) -> list[Path]:
        folders = (self._folder_of(part, number) for number in count(1))
        return list(takewhile(lambda folder: is_file(folder / RESULT_FILE), folders))


def _read_result(folder: Path) -> Result:
    return Result.model_validate_json((folder / RESULT_FILE).read_bytes())
