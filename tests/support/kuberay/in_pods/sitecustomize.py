"""Every Python in a pod of the test node runs this first. It lets Ray start without a cloud, and on two busy cores."""

import os
import sys

# A raylet ends unless its agents report their ports within 15 s, which no setting changes. Their imports alone can take longer here.
# An agent's script -> its option, the name of the report, and the port.
PORTS = {
    "dashboard/agent.py": [
        ("--grpc-port", "metrics_agent_port", 52366),
        ("--metrics-export-port", "metrics_export_port", 8080),
        ("--listen-port", "dashboard_agent_listen_port", 52365),
    ],
    "runtime_env/agent/main.py": [("--runtime-env-agent-port", "runtime_env_agent_port", 52367)],
}


def write(path, text):
    """Write a whole file or none. Importing pathlib would slow every process."""
    descriptor = os.open(partial := f"{path}.{os.getpid()}", os.O_CREAT | os.O_WRONLY, 0o644)
    os.write(descriptor, text.encode())
    os.close(descriptor)
    os.replace(partial, path)  # noqa: PTH105


# Without this file in its home, Ray's dashboard asks the clouds' metadata addresses.
if os.access("/tmp", os.W_OK):
    write("/tmp/ray_bootstrap_config.yaml", "{}")

for script, ports in PORTS.items():
    if sys.argv[0].endswith(script):
        options = dict(each.split("=", 1) for each in sys.argv if "=" in each)
        for option, report, port in ports:
            sys.argv.append(f"{option}={port}")
            write(f"{options['--session-dir']}/{report}_{options['--node-id']}", str(port))
