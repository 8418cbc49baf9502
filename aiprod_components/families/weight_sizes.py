"""Estimate the memory that each stage's weights take, without loading them, and find the networks that stages share."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from aiprod_components.families.base import Family
from aiprod_components.families.options import CONDITIONING_OFFLOAD, FLOAT8, FLOAT8_PRODUCTS, GROUP_OFFLOAD
from aiprod_components.stage_table import SAMPLING_STAGES

BYTES_PER_PARAMETER = 2  # bytes per parameter in bfloat16


@dataclass(frozen=True, eq=False)
class StageNetwork:
    """One network of one stage of a model family."""

    family: Family
    stage: str
    name: str

    def equals(self, other: object, *, is_exact: bool) -> bool:
        """Return whether this network and `other` are so alike that one loaded copy can serve both stages.

        Weight files are compared by sampled blocks, or byte for byte if `is_exact` is set.
        """
        if not isinstance(other, StageNetwork) or self.name != other.name or self._sharing_key() != other._sharing_key():
            return False
        if is_exact and other.family.seen_files.find_changed():  # the files of `other` have changed since it was loaded
            return False
        if self._origin() == other._origin():
            return True
        return self.family.content_of(self.name).equals(other.family.content_of(self.name), is_exact=is_exact)

    def _sharing_key(self) -> object:
        """Return what must be equal, besides the weights, for two stages to share a loaded network."""
        architecture = self.family.architecture
        # How the stage changes the network after loading it, for example by fusing a LoRA into it.
        modification = architecture.stages[self.stage].modification(self.family)
        return architecture.name, modification, self.family.options.of_network(self.name)

    def _origin(self) -> object:
        """Return where the weights come from. Networks of equal origin need no comparison of their files."""
        return self.family.name, self.family.options, self.family.folder_of(self.name)

    def weight_bytes(self) -> int:
        """Return the network's size in bfloat16, or its quantized size if it is quantized."""
        return self.family.quantized_bytes(self.name) or BYTES_PER_PARAMETER * self.family.count_weights(self.name)

    def resident_bytes(self) -> float:
        """Estimate the bytes of this network that are on the GPU, with the family's precision and offloading."""
        if (quantized := self.family.quantized_bytes(self.name)) is not None:  # `precision` does not change this size
            return quantized * resident_fractions(self.family).get(self.stage, 1)  # a stage without offloading is all on the GPU
        return self.weight_bytes() * _resident_factor(self.family, self.stage)


def networks_in(family: Family, stage: str) -> list[StageNetwork]:
    """Return the networks that a stage loads."""
    if stage in family.missing_weights:  # the model comes without this stage
        return []
    names = family.networks_of(stage)  # the first is required, and the others are optional
    on_disk = [name for name in names if family.has(name)]
    # None is on disk while the model's folder is missing. Then only the required one is assumed.
    return [StageNetwork(family, stage, name) for name in on_disk or names[:1]]


def weight_bytes(family: Family, stage: str) -> int:
    """Add up a stage's weights in bfloat16, unless they are quantized. For a plugin's stage, return all the GPU memory that it declares."""
    if stage in family.plugins.stage_names:
        return round(family.plugins.find_stage(stage)[1].gpu_gb * 1e9)
    names = filter(family.has, family.networks_of(stage))
    return sum(StageNetwork(family, stage, name).weight_bytes() for name in names)


def added_fractions(process: Sequence[tuple[Family, str]]) -> list[float]:
    """Return, for each stage of one process, the fraction of its weights that no earlier stage has loaded."""
    loaded: list[StageNetwork] = []
    fractions: list[float] = []
    for family, stage in process:
        networks = networks_in(family, stage)
        new = [each for each in networks if not any(each.equals(old, is_exact=False) for old in loaded)]
        loaded += new
        if len(new) == len(networks):
            fractions.append(1.0)
        else:
            added = sum(each.weight_bytes() for each in new)
            fractions.append(added and added / weight_bytes(family, stage))
    return fractions


def added_by_stage(family: Family, stages: Collection[str]) -> dict[str, float]:
    """Return `added_fractions` for a process with these stages of one family."""
    return dict(zip(stages, added_fractions([(family, stage) for stage in stages]), strict=True))


def loras_on_gpu(family: Family, stage: str) -> int:
    """Return the max bytes of LoRAs that a stage caches on its GPU between calls."""
    if stage not in SAMPLING_STAGES:
        return 0
    transformers = len(family.networks_of(stage)) if family.has_two_transformers else 1
    return transformers * min(_lora_file_bytes(family), family.lora_gpu_bytes)


def loras_on_host(family: Family) -> int:
    """Return the max bytes of LoRAs that a sampling process caches in RAM."""
    return min(_lora_file_bytes(family), family.lora_host_bytes)


def _lora_file_bytes(family: Family) -> int:
    """Add up the files of the family's LoRAs, as they are now."""
    files = [*family.lora_files.values(), *family.trained_lora_files.values()]
    return sum(file.stat().st_size for file in files if file.is_file())


def stored_fractions(family: Family) -> Mapping[str, float]:
    """Return each stage's size in the family's precision, as a fraction of bfloat16. Stages that do not shrink are left
    out.
    """
    return family.float8_fractions if getattr(family.options, "precision", None) in (FLOAT8, FLOAT8_PRODUCTS) else {}


def resident_fractions(family: Family) -> Mapping[str, float]:
    """Return the fraction of each offloaded stage's weights that is on the GPU at a time."""
    offload = getattr(family.options, "offload", None)
    if offload == CONDITIONING_OFFLOAD:
        return {"text_encoder": family.offload_fractions["text_encoder"], "denoiser": 1 - family.precomputed_fraction}
    return family.offload_fractions if offload == GROUP_OFFLOAD else {}


def is_streamed(family: Family, stage: str) -> bool:
    """Return whether a stage's weights are copied to the GPU in every pass."""
    return stage in resident_fractions(family) and (stage == "text_encoder" or getattr(family.options, "offload", None) == GROUP_OFFLOAD)


def resident_bytes(family: Family, stage: str) -> float:
    """Estimate the bytes of weights that a stage has on its GPU, with the family's options."""
    if stage in family.plugins.stage_names:
        return weight_bytes(family, stage)
    if stage in family.missing_weights or stage not in family.architecture.stages:
        return 0.0
    names = filter(family.has, family.networks_of(stage))
    return sum(StageNetwork(family, stage, name).resident_bytes() for name in names)


def arriving_bytes(family: Family, stage: str) -> float:
    """Estimate the bytes of an offloaded stage's weights that are on its GPU only while it computes. Other stages have
    0.
    """
    return resident_bytes(family, stage) if is_streamed(family, stage) else 0.0


def _resident_factor(family: Family, stage: str) -> float:
    wide = 2.0 if family.options.dtype_name == "float32" else 1.0
    stored = stored_fractions(family).get(stage, wide)
    return stored * resident_fractions(family).get(stage, 1)
