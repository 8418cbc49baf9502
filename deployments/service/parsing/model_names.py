"""Resolve what a client calls a model, such as an alias or a hub name, to the name under which it is served."""

from collections.abc import Iterable, Mapping

from aiprod_components.families.base import Family
from aiprod_components.hub.catalogue import CATALOGUE, short_name
from aiprod_components.pipelines import PIPELINES

DEFAULT = "default"  # the model name that the benchmarks of SGLang and vLLM-Omni send by default


class ModelNames:
    """Resolves a model's names: its own name, the operator's `aliases`, and its Hugging Face name.

    Letter case is ignored. A name that several models share resolves to the first of those models.
    `unavailable` has the names of families that could not be loaded. `default` is the model that the name "default" means.
    """

    def __init__(
        self,
        families: Mapping[str, Family],
        *,
        unavailable: Iterable[str],
        default: str,
        aliases: Mapping[str, str],
    ) -> None:
        served_names = [*families, *unavailable]
        self._own = served_names  # the models' own names, without aliases
        self.pipelines = list(dict.fromkeys([*PIPELINES, *(name for each in families.values() for name in each.plugins.pipeline_names)]))
        # Pairs of (a name that clients may use, the served name that it means).
        named = [(name, name) for name in served_names]
        named += aliases.items()
        for name, family in families.items():
            if hub_name := family.hub_name:
                named += [(hub_name, name), (short_name(hub_name) or name, name)]
        # CATALOGUE lists the published models by their short names, such as "wan2.2-5b".
        named += [(CATALOGUE[name].repository, name) for name in served_names if name in CATALOGUE]
        self._spellings = list(dict.fromkeys(spelling for spelling, _ in named))  # the clients' names in `named`, each once
        self._models = _first_of_each([*named, (DEFAULT, default)])  # a client's name in lower case -> the served name
        # Clients that are written for other servers name a local model by its path. So its folder's name is accepted too.
        self._folders = _first_of_each(
            (family.weights.name, name) for name, family in families.items() if family.weights is not None and family.hub_name is None
        )

    def resolve(self, model: str) -> str:
        """Return the served name for a client's model name, keeping a "/PIPELINE" at its end. Return an unknown name as it is."""
        if served := self._models.get(model.lower()):
            return served
        name, _, last = model.rpartition("/")
        if name in self._own:
            return model
        if last in self.pipelines and (served := self._find(name)):
            return f"{served.partition('/')[0]}/{last}"
        return self._find(model) or model

    def aliases_of(self, name: str) -> list[str]:
        """Return a family's other names, without that of its folder."""
        others = (spelling for spelling in self._spellings if spelling != name)
        return [other for other in others if self.resolve(other).partition("/")[0] == name]

    def _find(self, name: str) -> str | None:
        folder = name.rstrip("/").rpartition("/")[2]
        return self._models.get(name.lower()) or self._folders.get(folder.lower())


def _first_of_each(named: Iterable[tuple[str, str]]) -> dict[str, str]:
    models: dict[str, str] = {}
    for spelling, model in named:
        models.setdefault(spelling.lower(), model)
    return models
