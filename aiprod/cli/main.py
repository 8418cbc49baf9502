"""Define the `aiprod` command and the table of its subcommands.

A subcommand's module is imported only when the subcommand is used. These modules import torch or Ray only inside the
functions that need them. So `--help` starts at once, and so do subcommands that only call a server.
"""

from typing import Annotated, Any

import typer

from aiprod.cli.groups import CommandGroup, Entry, LazyCommands, group, write_sections
from aiprod.name_clash import check_name_clash
from aiprod_components.errors import ConfigError

HELP = """Make videos from prompts, on this machine or on a server.

`aiprod serve` runs the included demo model, with a playground at http://127.0.0.1:8000.
On a GPU, `aiprod serve wan2.2-5b` runs a real one.
"""
# The subcommands, grouped by their headings in the help. Each entry has the place of the code, and a summary.
# For example, "serving.serve:serve" is `serve` in the module `aiprod.cli.serving.serve`.
SECTIONS = {
    "Getting started": {
        "serve": Entry("serving.serve:serve", "Run the server on this machine."),
        "generate": Entry("videos.generate:generate", "Make a video."),
        "demo": Entry("demo:make_demo", "Start the server, make demo.mp4, stop the server."),
        "models": Entry("videos.generate:models", "List served and published models."),
        "doctor": Entry("diagnosis.doctor_command:doctor", "Check this machine and its GPUs."),
    },
    "Videos": {
        "jobs": Entry("videos.jobs:app", "List, watch, download, cancel and reuse videos."),
        "batch": Entry("videos.batch:batch", "Make a video for each row of a file."),
        "batches": Entry("videos.batch:batches", "List and cancel batches."),
        "plan": Entry("videos.generate:plan", "Show the steps that a video would take."),
        "evaluate": Entry("videos.evaluate:evaluate", "Compare the videos of two folders."),
    },
    "Models and training": {
        "pull": Entry("models.named_models:pull", "Download a model."),
        "fit": Entry("sizing.fit:fit", "Show the GPU memory (VRAM) and time that a model needs."),
        "convert": Entry("models.convert:convert", "Convert a checkpoint of LTX-2 or RAFT."),
        "calibrate": Entry("models.calibrate:calibrate", "Measure a table for step skipping."),
        "data": Entry("training.data:data", "Split, caption and check clips for training."),
        "train": Entry("training.train:train", "Train a LoRA or a whole model on your clips."),
        "publish": Entry("training.publish:publish", "Upload a LoRA or a model to the hub."),
    },
    "Operations": {
        "capacity": Entry("sizing.capacity:capacity", "Plan GPUs and replicas for your traffic."),
        "k8s": Entry("k8s:k8s", "Run the server on Kubernetes, with KubeRay."),
        "keys": Entry("serving.keys:keys", "Manage API keys and webhook secrets."),
        "tenants": Entry("serving.erase:tenants", "List, limit and erase tenants."),
        "storage": Entry("serving.storage:storage", "Recover from a lost database or store."),
        "usage": Entry("serving.usage:usage", "Report the usage of a period."),
        "operator": Entry("serving.operator:operator", "Manage all jobs, and pause the server."),
        "drain": Entry("serving.drain:drain", "Let a server finish its jobs and claim no more."),
        "webhooks": Entry("serving.keys:webhooks", "Manage webhooks that were not delivered."),
    },
}


class AllCommands(CommandGroup):
    """Lists the commands of SECTIONS in the help, without importing their modules."""

    def __init__(self, **options: Any) -> None:
        entries = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
        super().__init__(**options | {"commands": LazyCommands(entries)})

    def main(self, *args: Any, **options: Any) -> Any:
        try:
            check_name_clash()
        except ConfigError as error:  # `exits.py` cannot report this one, since it imports `deployments`
            typer.echo(f"aiprod: {error.message}", err=True)
            raise SystemExit(2) from None
        return super().main(*args, **options)

    def list_commands(self, ctx: Any) -> list[str]:
        return list(self.commands)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, self.commands))
        for title, section in SECTIONS.items():
            rows = [(name.ljust(width), entry.summary) for name, entry in section.items()]
            write_sections({title: rows}, formatter)


app = group("aiprod", help=HELP, add_completion=True, cls=AllCommands)


def _print_version(is_given: bool) -> None:
    if is_given:
        from deployments.version import find_version

        typer.echo(f"aiprod {find_version()}")
        raise typer.Exit


@app.callback()
def aiprod(
    version: Annotated[bool, typer.Option("--version", is_eager=True, callback=_print_version, help="Print the version.")] = False,
) -> None:
    """Make videos from prompts, on this machine or on a server."""


if __name__ == "__main__":
    app()
