# A machine needs Python 3.14 and make, nothing else. What a target needs, it installs into .venv first, in the versions of constraints.txt.
PYTHON ?= python$(shell cat .python-version)
VENV := .venv
BIN := $(VENV)/bin
# What running needs, and what developing needs besides.
RUNTIME := $(VENV)/.runtime
DEVELOPMENT := $(VENV)/.development
TORCHVISION := $(VENV)/torchvision
# By the environment, so that it counts for build tools too; newer pips have a variable of their own for those.
INSTALL := PIP_CONSTRAINT=constraints.txt PIP_BUILD_CONSTRAINT=constraints.txt $(BIN)/pip install --disable-pip-version-check -qq --editable
WITH_CUDA := with torch's CUDA build, which is pip's default on Linux
WITH_CPU := with its CPU build (docs/installing.md says how to choose it)

.PHONY: venv help demo serve check check-source check-tiers docs test test-ci test-merge test-slow torchvision test-torchvision test-install test-cluster test-central test-image test-kuberay test-cuda faults faults-cluster loadtest bench quality lock clean

venv: $(DEVELOPMENT)  ## install everything into .venv, developers' tools included
	@echo "$(VENV) is ready; next: make serve (make help lists the rest), or: source $(BIN)/activate && aiprod --help"

help:  ## list these targets
	@awk -F ':.*  ## ' '/^[a-z-]+:.*  ## / {printf "make %-14s %s\n", $$1, $$2}' Makefile

$(RUNTIME): pyproject.toml constraints.txt
	@$(PYTHON) -m venv $(VENV)
	@echo "installing what running needs into $(VENV). It takes some minutes, and on disk"
	@echo "  5.8 GB $(WITH_CUDA)"
	@echo "  1.8 GB $(WITH_CPU)"
	@$(INSTALL) .
	@touch $@

$(DEVELOPMENT): pyproject.toml constraints.txt
	@$(PYTHON) -m venv $(VENV)
	@echo "installing what developing needs into $(VENV). It takes some minutes, and on disk"
	@echo "  about 8 GB $(WITH_CUDA)"
	@echo "  4.6 GB $(WITH_CPU)"
	@$(INSTALL) ".[dev]"
	@touch $(RUNTIME) $@

demo: $(RUNTIME)  ## start the graph, make demo.mp4 over HTTP, stop the graph
	$(BIN)/python -m aiprod.cli.demo

serve: $(RUNTIME)  ## serve on http://127.0.0.1:8000 until Ctrl-C
	$(BIN)/aiprod serve

check: check-source check-tiers  ## both of the next two

check-source: docs  ## linter, formatter, type checker, import rules and the manual
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/pyright
	$(BIN)/lint-imports

check-tiers: $(DEVELOPMENT)  ## that each test is in one tier
	$(BIN)/python -m tests.tiers

docs: $(DEVELOPMENT)  ## build the manual as a site: build/site/index.html
	$(BIN)/mkdocs build --strict

test: $(DEVELOPMENT)  ## the quick tests and the promises; no GPU needed
	$(BIN)/pytest -n 2 tests/quick tests/promises

test-ci: $(DEVELOPMENT)  ## every class of model, training, the browser, and faults and upgrades on Serve
	$(BIN)/pytest -n 3 tests/ci

# The quick tests come last, since their short files let the workers end together.
test-merge: $(DEVELOPMENT)  ## those two, and the commit's part of test-slow (or PART=NUMBER), in one run
	$(BIN)/pytest -n 3 -m "not torchvision and not long" --slow-part=$(or $(PART),commit) tests/slow tests/ci tests/quick tests/promises

test-slow: $(DEVELOPMENT)  ## more versions, sizes and failures than those try; PART=NUMBER runs one part
	$(BIN)/pytest -n 2 -m slow $(if $(PART),--slow-part=$(PART))

# Most users lack torchvision, so it lies where only these tests find it. Its version belongs to that of torch in constraints.txt.
$(TORCHVISION): $(DEVELOPMENT)
	@rm -rf $@
	@$(BIN)/pip install --disable-pip-version-check -qq --no-deps --target $@ torchvision==0.29.2 "timm>=1,<2" "spandrel>=0.4.2,<0.5"

torchvision: $(TORCHVISION)  ## install torchvision, timm and spandrel into .venv/torchvision

test-torchvision: $(TORCHVISION)  ## comparisons with what needs torchvision: Qwen's processor, timm and spandrel
	PYTHONPATH=$(TORCHVISION) $(BIN)/pytest -m torchvision tests/ci/components/architectures/modular/test_qwen_vision.py tests/quick/deployments/moderation/test_moderator.py tests/quick/plugins/test_upscaling.py

test-install:  ## the wheel with the newest libraries, outside the checkout: generate, split a film, train, serve, upload
	tests/install/run $(PYTHON)

test-cluster: $(DEVELOPMENT)  ## hosts in network namespaces, and a real Kubernetes API server; Linux, as root, with micromamba
	tests/cluster/run $(BIN)/pytest -m hosts tests/cluster

test-central: $(DEVELOPMENT)  ## of the tests across hosts, those that CI runs
	tests/cluster/run $(BIN)/pytest -m central tests/cluster

test-image: $(DEVELOPMENT)  ## build the image, and run the manifests' pods in it up to a video and a LoRA; Debian, as root, with micromamba
	tests/image/build
	tests/cluster/run $(BIN)/pytest -m image tests/image

test-kuberay: $(DEVELOPMENT)  ## real pods under KubeRay's operator; PROGRAMS=FOLDER has that, its chart, kube-router and versitygw; Debian, as root
	tests/kuberay/run "$(PROGRAMS)" $(BIN)/pytest -m kuberay tests/kuberay

test-cuda: $(DEVELOPMENT)  ## models of true size on torch's CUDA build, without a GPU: a null GPU counts memory, and computes nothing; Linux
	tests/cuda/run $(BIN)/pytest -m cuda tests/cuda

faults: $(DEVELOPMENT)  ## 200 jobs under kill -9 and SIGSTOP on both databases: docs/reliability.json, in 15 to 35 minutes
	$(BIN)/python -m tests.faults.long

faults-cluster: $(DEVELOPMENT)  ## lose hosts, links and the head under a trickle of jobs: docs/reliability_hosts.json, in some 50 minutes
	tests/cluster/run $(BIN)/python -m tests.cluster.measure

loadtest: $(DEVELOPMENT)  ## two minutes of traffic scaled to this machine: build/loadtest, or OUT=FOLDER; HOST=URL (GRPC=HOST:PORT) tests a running server
	$(BIN)/python -m loadtests $(if $(HOST),--host $(HOST)) $(if $(GRPC),--grpc $(GRPC)) $(if $(OUT),--out $(OUT))

bench: $(TORCHVISION)  ## measure the speed on this machine, in several hours: benchmarks/README.md; SGLANG=PROGRAM measures that too
	$(BIN)/python -m benchmarks.control_plane costs
	$(BIN)/python -m benchmarks.control_plane queue
	$(BIN)/python -m benchmarks.control_plane history
	$(BIN)/python -m benchmarks.control_plane tenants
	$(BIN)/python -m benchmarks.control_plane load
	$(BIN)/python -m benchmarks.control_plane soak
	$(BIN)/python -m benchmarks.control_plane routing
	$(BIN)/python -m benchmarks.control_plane overload
	$(BIN)/python -m benchmarks.width --save yes
	$(BIN)/python -m benchmarks.serving.startup
	$(BIN)/python -m benchmarks.serving.servers
	$(if $(SGLANG),PYTHONPATH=$(TORCHVISION) $(BIN)/python -m benchmarks.rivals --sglang $(SGLANG))
	$(BIN)/python -m benchmarks.sizing.true_size --write
	$(BIN)/python -m benchmarks.idle_gpus
	$(BIN)/python -m benchmarks.sizing.uploads
	$(BIN)/python -m benchmarks.serving.encoding
	$(BIN)/python -m benchmarks.sizing.full_gpu
	$(BIN)/python -m benchmarks.serving.loading
	$(BIN)/python -m benchmarks.networks.pipelines
	$(BIN)/python -m benchmarks.networks.growth
	$(BIN)/python -m benchmarks.page

quality: $(DEVELOPMENT)  ## measure the shipped weights on held-out seeds: benchmarks/miniature.md
	$(BIN)/python -m aiprod.training.miniature.quality.report
	$(BIN)/python -m benchmarks.page

lock:  ## renew constraints.txt: the newest versions that pyproject.toml allows, except for torch
	$(PYTHON) lock.py

clean:  ## remove .venv and everything else that was made here
	rm -rf $(VENV) build dist .pytest_cache .ruff_cache .import_linter_cache *.egg-info demo.mp4
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
