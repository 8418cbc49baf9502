"""Find the request fields and pipelines that a server's plugins add, so that `aiprod batch` knows their columns."""

from collections.abc import Iterable, Mapping
from typing import Any

from aiprod.cli.videos.batch_columns import COLUMN_FIELDS, read_cell
from deployments.service.parsing.request_reader import VideoFields

Schema = Mapping[str, Any]  # the JSON schema of a field


class ServedPlugins:
    """Holds the pipelines and request fields that plugins add to a server's models. `models` is the list from `GET /v1/models`."""

    def __init__(self, models: Iterable[Mapping[str, Any]] = ()) -> None:
        self.pipelines: set[str] = set()  # the names of all pipelines, including the built-in ones
        self.fields: dict[str, Schema] = {}  # the fields that plugins add to any of the models
        self._fields_by_model: dict[str, dict[str, Schema]] = {}
        for model in models:
            schemas = (each["fields"]["properties"] for each in model["pipelines"].values())
            own = {name: each[name] for each in schemas for name in each.keys() - COLUMN_FIELDS - VideoFields.model_fields.keys()}
            self.pipelines.update(model["pipelines"])
            self.fields |= own
            self._fields_by_model |= dict.fromkeys((model["id"], *model.get("aliases", ())), own)

    def fields_for(self, model: object) -> Mapping[str, Schema]:
        """Return the fields that plugins add to `model`, which is written as MODEL or MODEL/PIPELINE.

        For an unknown model, return the fields of all models, so that no column is silently dropped. The server refuses a wrong field.
        """
        names = (str(model), str(model).rpartition("/")[0])
        return next((self._fields_by_model[name] for name in names if name in self._fields_by_model), self.fields)


def read_plugin_cell(field: str, cell: Any, schema: Schema) -> Any:
    """Convert a table's cell to the value of a plugin's field. For a string field it is not parsed, so "1984" stays a string."""
    types = {each.get("type") for each in (schema, *schema.get("anyOf", ()))}
    return cell if "string" in types else read_cell(field, cell)[1]
