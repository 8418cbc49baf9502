# Written by `aiprod k8s render`. Change serve_config.yaml or pools.yaml, or add a patch.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiprod-head
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: head
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiprod-cpu
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: cpu
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiprod-h100
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: h100
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: aiprod-h100-part2
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: h100-part2
