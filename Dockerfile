# One image for every pod: the graph, the API and Ray. Non-root, and its file system may be read-only but for /tmp and /var/lib/aiprod.
#   docker build --target cpu -t aiprod:0.5.0-cpu --build-arg TORCH_INDEX=URL .
#   docker build --target gpu -t aiprod:0.5.0-gpu --build-arg EXTRAS=gpu,diffusers,train,postgresql,c2pa,telemetry .
# Built from `git archive`, the image also knows its commit: docs/operating/upgrading.md#images
# TORCH_INDEX is where PyTorch's project serves its builds for CPUs. Without it pip takes the build for CUDA, which is gigabytes larger.
# Every image has the extra k8s, for the supervisor's pod.
# The extra gpu needs the build for CUDA. It brings xFormers only on x86-64, where that has a wheel.
ARG PYTHON=3.14.8-slim-bookworm

FROM python:${PYTHON} AS build
ARG EXTRAS=postgresql,c2pa,telemetry
ARG TORCH_INDEX
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_CONSTRAINT=/app/constraints.txt PATH=/opt/venv/bin:$PATH
WORKDIR /app
# Packages first: they are gigabytes and change seldom, the source is not and does. An editable installation only names this folder.
COPY LICENSE NOTICE constraints.txt pyproject.toml ./
COPY deployments/version.py deployments/version.py
RUN touch README.md \
    && python -m venv /opt/venv \
    && PIP_EXTRA_INDEX_URL="${TORCH_INDEX}" pip install --no-cache-dir --editable ".[k8s${EXTRAS:+,$EXTRAS}]"
COPY serve_config.yaml ./
COPY aiprod_components aiprod_components
COPY deployments deployments
COPY aiprod_client aiprod_client
COPY aiprod aiprod
COPY examples/capacity examples/capacity
COPY k8s/base k8s/base
COPY k8s/components k8s/components
COPY k8s/drain.sh k8s/drain.sh
COPY k8s/overlays k8s/overlays
COPY .commit ./
RUN python -m compileall -q /app

FROM python:${PYTHON} AS cpu
# The wheels of av and pillow-heif bring GPL libraries. NOTICE lists all that an image contains.
LABEL org.opencontainers.image.title="AIPROD" \
      org.opencontainers.image.description="Two-stage video diffusion served as a Ray Serve model graph" \
      org.opencontainers.image.vendor="Averroes" \
      org.opencontainers.image.licenses="LicenseRef-Averroes AND GPL-2.0-only AND GPL-2.0-or-later AND GPL-3.0-or-later AND LGPL-3.0-only AND LGPL-3.0-or-later AND LicenseRef-see-NOTICE"
RUN groupadd --gid 10001 aiprod \
    && useradd --uid 10001 --gid 10001 --no-create-home --home-dir /tmp --shell /usr/sbin/nologin aiprod \
    && install --directory --owner=aiprod --group=aiprod /var/lib/aiprod
COPY --from=build /opt/venv /opt/venv
COPY --from=build /app /app
# Nobody reaches Ray's ports without a token: a container that is started without one does not start.
# Fetched and converted weights and compiled code all lie below XDG_CACHE_HOME, so a pod moves them with one variable.
# The proxy's middleware is named here and in no ConfigMap, which the pods of an older image would read too.
ENV PATH=/opt/venv/bin:$PATH HOME=/tmp AIPROD_DATA=/var/lib/aiprod RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0 \
    XDG_CACHE_HOME=/var/lib/aiprod/cache PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1 \
    RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH=deployments.api.front.http.middlewares
WORKDIR /app
USER 10001:10001
EXPOSE 8000 9000
# A large model may load for long. A start that makes no progress ends by itself.
HEALTHCHECK --interval=10s --timeout=5s --start-period=7200s --retries=3 \
    CMD ["python", "-c", "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8000/readyz', timeout=4)"]
CMD ["aiprod", "serve"]

FROM cpu AS gpu
# Triton compiles a launcher for each kernel where it runs, and `compile` needs C++.
USER 0:0
RUN apt-get update \
    && apt-get install -y --no-install-recommends g++=4:12.2.0-3 gcc=4:12.2.0-3 libc6-dev=2.36-9+deb12u* \
    && rm -rf /var/lib/apt/lists/*
# GKE mounts the driver at /usr/local/nvidia, and leaves it to the image to look there.
ENV NVIDIA_VISIBLE_DEVICES=all NVIDIA_DRIVER_CAPABILITIES=compute,utility,video \
    LD_LIBRARY_PATH=/usr/local/nvidia/lib:/usr/local/nvidia/lib64 PATH=$PATH:/usr/local/nvidia/bin
USER 10001:10001
