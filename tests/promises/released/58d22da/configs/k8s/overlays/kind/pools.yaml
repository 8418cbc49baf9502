# Pods for a machine with about eight CPUs and 16 GiB.
pools:
  - {name: cpu, min: 1, max: 2, cpus: 2, memory: 5Gi, api: true}
  - {name: denoise, min: 1, max: 3, cpus: 1, memory: 3Gi, idle_seconds: 60}
  - {name: flow, min: 0, max: 2, cpus: 1, memory: 3Gi, idle_seconds: 60}
