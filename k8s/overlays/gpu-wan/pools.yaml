# Node selectors are labels of NVIDIA's GPU feature discovery; in a cloud, put its own here (cloud.google.com/gke-accelerator: nvidia-l4).
models: aiprod-models
pools:
  - {name: cpu, min: 2, max: 4, cpus: 4, memory: 16Gi, api: true}
  - {name: text, min: 1, max: 2, cpus: 4, memory: 32Gi, gpus: 1, node_selector: {nvidia.com/gpu.product: NVIDIA-L4}}
  - {name: denoise, min: 1, max: 8, cpus: 8, memory: 128Gi, gpus: 1, idle_seconds: 600, node_selector: {nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3}}
  - {name: decode, min: 1, max: 4, cpus: 8, memory: 32Gi, gpus: 1, node_selector: {nvidia.com/gpu.product: NVIDIA-L4}}
  - {name: flow, min: 0, max: 2, cpus: 4, memory: 16Gi, gpus: 1, node_selector: {nvidia.com/gpu.product: NVIDIA-L4}}
