"""Count where the manual's sh and python blocks run: `python -m tests.manual [--list]`."""

import ast
import sys

from tests.support.docs.pages import ROOT, blocks, select

FOLDERS = {"merge": "tests/ci/docs", "slow": "tests/slow/docs"}
OTHER_TEST = "other test"
REASON = "reason"
NOWHERE = "nowhere"


def code_typed_in(folder):
    """Return the code and output of the blocks that a folder's tests name with `runs`."""
    names = []
    for file in (ROOT / folder).glob("test_*.py"):
        # Importing the tests would take many seconds.
        for node in ast.walk(ast.parse(file.read_text(encoding="utf-8"))):
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "runs":
                names += map(ast.literal_eval, node.args)
    return {(block.code, block.output) for name in names for block in select(name)}


def blocks_by_place():
    """Sort the blocks by where they run. One run counts for all pages that have the same block."""
    typed = {tier: code_typed_in(folder) for tier, folder in FOLDERS.items()}
    places = {place: [] for place in (*FOLDERS, OTHER_TEST, REASON, NOWHERE)}
    for block in blocks("sh", "python"):
        if block.must_run:
            place = next((tier for tier in typed if (block.code, block.output) in typed[tier]), NOWHERE)
        else:
            place = OTHER_TEST if block.marked("test") else REASON
        places[place].append(block)
    return places


def main():
    for place, found in blocks_by_place().items():
        partly = sum(bool(block.skipped) for block in found)
        remark = f" ({partly} of them in part)" if partly else ""
        sys.stdout.write(f"{place}: {len(found)}{remark}\n")
        if "--list" in sys.argv:
            sys.stdout.writelines(f"  {block} {block.marker}\n" for block in found)


if __name__ == "__main__":
    main()
