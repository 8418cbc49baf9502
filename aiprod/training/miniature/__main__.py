"""Train one network of the miniature (the small bundled model), as a recipe file describes.

Usage: python -m aiprod.training.miniature RECIPE.yaml [--folder runs/NAME] [--output FOLDER] [key=value ...]
"""

import argparse
from pathlib import Path
from typing import Any

from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.engine.devices import check_device
from aiprod.training.recipe_runs import DEFAULT_OUTPUT, begin_run, default_output
from aiprod_components.errors import AiprodError, InvalidRequestError
from aiprod_components.extras import explain_import
from aiprod_components.families.architecture import Lazy
from aiprod_components.files.user_files import sync

# `read_recipe` needs optional dependencies. `main` imports it inside its `try`, so that a missing dependency gives a
# clear message and no traceback.
READ_RECIPE = Lazy[Any]("aiprod.training.miniature.recipe_files:read_recipe")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m aiprod.training.miniature", description="Run a training recipe. A stopped run resumes where it was."
    )
    parser.add_argument("recipe", type=Path)
    parser.add_argument("--folder", type=Path, help="the folder for checkpoints and the log (default: runs/RECIPE)")
    parser.add_argument(
        "--output", type=Path, help=f"the weights to read and change (default: a copy of the installed ones in {DEFAULT_OUTPUT})"
    )
    parser.add_argument("overrides", nargs="*", help="values that override the recipe, e.g. schedule.steps=100 device=cuda")
    arguments = parser.parse_intermixed_args()
    try:
        recipe, make_objective = READ_RECIPE.load()(arguments.recipe, arguments.overrides)
        check_device(recipe.device)
        folder = arguments.folder or Path("runs") / arguments.recipe.stem
        output = arguments.output or default_output()
        objective = make_objective(recipe, output=output)  # the network with its data and its loss
        # Record the recipe in `folder`, and back up the weights that the training will replace.
        begin_run(recipe.model_dump(mode="json"), folder=folder, output=output, step=saved_step(folder))
        objective.train(folder)
        sync(*output.glob("*.*"), *output.glob("loras/*"), output)  # flush the new weights to disk
    except InvalidRequestError as error:
        parser.error(error.message)
    except AiprodError as error:
        parser.exit(1, f"{error.message}\n")
    except ImportError as error:
        parser.exit(1, f"{explain_import(error)}\n")


main()
