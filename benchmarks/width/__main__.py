"""Measure the CPU time of each feature through each interface, beside a bare call; writes results/width.json.

python -m benchmarks.width [--only usage,GIF --stores sqlite --sizes usual --rounds 5 --save no]

`--only` takes the names of features, as the page has them. `--stores` is sqlite, postgresql or both, and `--sizes` usual, large or both.
With `--save yes`, the measured rows replace those in the results, and the others stay.
"""

import os
import secrets
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from aiprod.cli.serving.local_server import TOKEN_VARIABLE, private_cluster_environment
from benchmarks.measuring import RESULTS, circumstances, read, read_options, save

os.environ[TOKEN_VARIABLE] = secrets.token_hex(32)  # the server gets this token too, so that a handle can reach it
os.environ.update(private_cluster_environment() | {"OMP_NUM_THREADS": "1"})  # Ray and torch read these when they are imported

from benchmarks.width import media, records, transfers, videos
from benchmarks.width.features import Feature
from benchmarks.width.meter import Meter, compare
from benchmarks.width.page import Case, Row
from benchmarks.width.site import POSTGRESQL, SQLITE, running_site

SERVED = (*records.FEATURES, *transfers.FEATURES, *videos.FEATURES)
NAMES = [feature.name for feature in (*SERVED, *media.FEATURES)]
SIZES = {"usual": (0,), "large": (1,), "both": (0, 1)}


def main() -> None:
    options = read_options(__doc__, only=",".join(NAMES), stores="both", sizes="both", rounds=5, save="no")
    names = options.only.split(",")
    if unknown := set(names) - set(NAMES):
        sys.exit(f"there is no feature {', '.join(unknown)}; choose from {', '.join(NAMES)}")
    with TemporaryDirectory() as folder:
        _measure([each for each in media.FEATURES if each.name in names], Path(folder), "", (Meter(), Meter()), options)
    for stores in (SQLITE, POSTGRESQL):
        features = [each for each in SERVED if each.name in names and (each.needs_both_stores or stores == SQLITE)]
        if features and options.stores in (stores, "both"):
            with TemporaryDirectory() as folder, running_site(stores, Path(folder)) as site:
                _measure(features, site, stores, (site.our_meter, site.bare_meter), options)


def _measure[Place](features: Sequence[Feature[Place]], place: Place, stores: str, meters: tuple[Meter, Meter], options: Any) -> None:
    """Measure all features at the usual size first, since a server's history only grows."""
    commit = circumstances()["commit"][:7]
    for index in SIZES[options.sizes]:
        for feature in features:
            for size in feature.sizes[index : index + 1]:
                found = compare(feature.prepare(place, size), ours=meters[0], bare=meters[1], rounds=options.rounds)
                for interface, figures in found.items():
                    title = ", ".join(filter(None, (feature.name, interface, stores, feature.unit and f"{size} {feature.unit}")))
                    times = f"{1000 * figures['seconds']:.1f} ms, bare {1000 * figures['bare_seconds']:.1f} ms"
                    sys.stdout.write(f"{title}: {times}, ratio {figures['ratio']}\n")
                    sys.stdout.flush()
                    case = Case(feature=feature.name, interface=interface, stores=stores, size=size, unit=feature.unit)
                    if options.save == "yes":
                        _save(Row(**case, **figures, rounds=options.rounds, commit=commit, load=round(os.getloadavg()[0], 1)))


def _save(new: Row) -> None:
    earlier: list[Row] = read("width")["rows"] if (RESULTS / "width.json").exists() else []
    latest = {(row["feature"], row["interface"], row["stores"], row["size"]): row for row in (*earlier, new) if row["feature"] in NAMES}
    ordered = sorted(latest.values(), key=lambda row: NAMES.index(row["feature"]))
    save("width", {"rows": ordered}, packages=("ray", "sqlalchemy", "fastapi", "grpcio", "av", "pillow"))


main()
