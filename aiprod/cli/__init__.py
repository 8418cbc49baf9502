"""The `aiprod` command, with a package for each subject."""

from aiprod_components.devices.cores import limit_default_threads

limit_default_threads()
