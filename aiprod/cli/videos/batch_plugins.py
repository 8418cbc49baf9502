"""Find the request fields and pipelines that a server's plugins add, so that `aiprod batch` knows their columns."""

from collections.abc import Iterable, Mapping
from typing import Any

from aiprod.cli.videos.batch_columns import FIELDS, read_cell
from deployments.service.parsing.request_reader import VideoFields

Schema = Mapping[str, Any]  # the JSON schema of a field


class ServedPlugins:
    """Looks up what plugins add to `models`, the entries of `GET /v1/models`."""

    def __init__(self, models: Iterable[Mapping[str, Any]] = ()) -> None:
        self.pipelines: set[str] = set()  # with the built-in ones
        self.fields: dict[str, Schema] = {}  # of all models
        self._fields_by_model: dict[str, dict[str, Schema]] = {}
        for model in models:
            schemas = (each["fields"]["properties"] for each in model["pipelines"].values())
            own = {name: each[name] for each in schemas for name in each.keys() - FIELDS - VideoFields.model_fields.keys()}
            self.pipelines.update(model["pipelines"])
            self.fields |= own
            self._fields_by_model |= dict.fromkeys((model["id"], *model.get("aliases", ())), own)

    def fields_for(self, model: object) -> Mapping[str, Schema]:
        """Return the added fields of MODEL or MODEL/PIPELINE.

        For any other name, return those of all models: the server then refuses a field that does not apply, and none is lost silently.
        """
        names = (str(model), str(model).rpartition("/")[0])
        return next((self._fields_by_model[name] for name in names if name in self._fields_by_model), self.fields)


def read_plugin_cell(field: str, cell: Any, schema: Schema) -> Any:
    """Return the value of a cell for a plugin's field. It stays text if the field takes text, as the title 1984 does."""
    types = {each.get("type") for each in (schema, *schema.get("anyOf", ()))}
    return cell if "string" in types else read_cell(field, cell)[1]
