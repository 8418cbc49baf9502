"""A pytest plugin that fails a skipped test where `CI` is set, unless its reason is expected.

Otherwise a program or package that goes missing would switch its tests off unnoticed.
"""

import os

import pytest

EXPECTED = (
    "$AIPROD_TEST_",  # other projects' servers and clients, which are installed by hand
    "KUBERNETES_CRDS",  # other projects' files, which the repository does not have
    "the hub is not reachable",
    "needs a machine without a GPU",
)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _fail_unexpected((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report():
    return _fail_unexpected((yield))


def _fail_unexpected(report):
    is_skip = report.skipped and not hasattr(report, "wasxfail")
    if is_skip and os.environ.get("CI"):
        _, _, reason = report.longrepr
        if not any(expected in reason for expected in EXPECTED):
            report.outcome = "failed"
            report.longrepr = f"{reason}\nInstall what is missing in .ci/install, or expect this reason in tests/skips.py."
    return report
