# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
pools:
- {name: cpu, min: 2, max: 4, cpus: 4, memory: 16Gi, api: true}
- {name: h100, accelerator: H100, gpus: 1, min: 1, max: 5, cpus: 5, memory: 89Gi, price_per_hour: 3.95}
- {name: h100-part2, accelerator: H100, gpus: 1, min: 1, max: 3, cpus: 9, memory: 61Gi, price_per_hour: 3.95, part_of: h100}
models: aiprod-models
