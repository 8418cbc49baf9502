"""Measure the planner's layouts beside whole replicas, on a real Serve cluster with simulated GPUs.

python -m benchmarks.layouts               all cases, one after the other
python -m benchmarks.layouts wans-pools    one of them
python -m benchmarks.layouts computed      no cluster: the planner's figures for each form

Each case writes its figures to results/layouts.json and benchmarks/simulated-gpus.md when it ends.
It needs two idle cores: where the table shows the machine over 80 % busy, lower --faster.
Delete build/layouts to have the stages' times computed anew.
"""

import argparse
import json
import os
import subprocess
import sys
from dataclasses import replace

from aiprod.cli.serving.local_server import private_cluster_environment
from benchmarks.measuring import RESULTS, ROOT, circumstances, write_part

RESULT = RESULTS / "layouts.json"
COMPUTED = "computed"


def main() -> None:
    os.environ.update(private_cluster_environment(), PYTHONPATH=str(ROOT))  # before Ray is imported
    from benchmarks.layouts import computed
    from benchmarks.layouts.cases import CASES, FORMS
    from benchmarks.layouts.page import describe
    from benchmarks.layouts.run import measure
    from benchmarks.layouts.workloads import WORKLOADS

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("case", nargs="?", choices=[*CASES, COMPUTED])
    parser.add_argument("--minutes", type=float, help="of traffic, on the cards' clock")
    parser.add_argument("--faster", type=float, help="how many times as fast that clock runs")
    options = vars(parser.parse_args())
    if (case := options.pop("case")) is None:
        for each in CASES:  # Serve's threads outlive their cluster
            subprocess.run([sys.executable, "-m", "benchmarks.layouts", each, *sys.argv[1:]], check=True)
        return
    if case == COMPUTED:
        computed.main()
        return
    name, form = case.split("-")
    workload = replace(WORKLOADS[name], **{key: value for key, value in options.items() if value})
    result = circumstances("ray", "locust") | measure(FORMS[form](workload))
    results = json.loads(RESULT.read_text()) if RESULT.exists() else {}
    results[case] = result
    RESULT.write_text(json.dumps(results, indent=2) + "\n")
    write_part("layouts", describe(results))
    sys.stdout.write(describe(results))


if __name__ == "__main__":
    main()
