# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
pools:
- {name: cpu, min: 2, max: 4, cpus: 4, memory: 16Gi, api: true}
- {name: h100, accelerator: H100, gpus: 1, min: 1, max: 7, cpus: 3, memory: 76Gi, price_per_hour: 3.95}
- {name: h100-part2, accelerator: H100, gpus: 1, min: 1, cpus: 5, memory: 57Gi, price_per_hour: 3.95, part_of: h100, max: 1}
models: aiprod-models
