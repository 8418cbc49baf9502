# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
pools:
- {name: cpu, min: 2, max: 4, cpus: 4, memory: 16Gi, api: true}
- {name: h100, accelerator: H100, gpus: 1, min: 1, max: 8, cpus: 6, memory: 27Gi, price_per_hour: 3.95}
- {name: l4, accelerator: L4, gpus: 1, min: 1, max: 2, cpus: 4, memory: 15Gi, price_per_hour: 0.8}
models: aiprod-models
