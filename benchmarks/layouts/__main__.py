"""Measure the planner's layouts beside whole replicas, on a real Serve cluster with simulated cards.

python -m benchmarks.layouts               all cases, one after the other
python -m benchmarks.layouts wans-pools    one of them

Each case writes its figures to results/layouts.json and docs/capacity.md when it ends.
Delete build/layouts to have the stages' times computed anew.
"""

import argparse
import json
import os
import subprocess
import sys
from dataclasses import replace

from benchmarks.measuring import RESULTS, ROOT, circumstances

RESULT = RESULTS / "layouts.json"
ENVIRONMENT = {
    "PYTHONPATH": str(ROOT),
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # listen on the loopback address alone
    "RAY_USAGE_STATS_ENABLED": "0",
    # Dozens of replicas share this machine's cores.
    "RAY_SERVE_CONTROL_LOOP_INTERVAL_S": "0.2",
    "RAY_SERVE_METRICS_EXPORT_INTERVAL_MS": "10000",
    "RAY_SERVE_PROXY_READY_CHECK_TIMEOUT_S": "60",
    "REPORTER_UPDATE_INTERVAL_MS": "60000",
    "RAY_LOG_MONITOR_MANY_FILES_THRESHOLD": "0",
    "RAY_prestart_worker_first_driver": "0",
}


def main() -> None:
    os.environ.update(ENVIRONMENT)  # before Ray is imported
    from benchmarks.layouts.cases import CASES, FORMS
    from benchmarks.layouts.page import describe, write_page
    from benchmarks.layouts.run import measure
    from benchmarks.layouts.workloads import WORKLOADS

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("case", nargs="?", choices=CASES)
    parser.add_argument("--minutes", type=float, help="of traffic, on the cards' clock")
    parser.add_argument("--faster", type=float, help="how many times as fast that clock runs")
    options = vars(parser.parse_args())
    if (case := options.pop("case")) is None:
        for each in CASES:  # Serve's threads outlive their cluster
            subprocess.run([sys.executable, "-m", "benchmarks.layouts", each, *sys.argv[1:]], check=True)
        return
    name, form = case.split("-")
    workload = replace(WORKLOADS[name], **{key: value for key, value in options.items() if value})
    result = circumstances("ray", "locust") | measure(FORMS[form](workload))
    results = json.loads(RESULT.read_text()) if RESULT.exists() else {}
    results[case] = result
    RESULT.write_text(json.dumps(results, indent=2) + "\n")
    write_page(results)
    sys.stdout.write(describe(results))


if __name__ == "__main__":
    main()
