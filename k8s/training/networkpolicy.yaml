# The ranks' ports (PyTorch's TCPStore, Gloo, NCCL) have no authentication, so only training pods may reach the workers.
# The head runs no rank, and Ray's token protects it. Where the service is installed, its policies also admit its own Ray pods.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: training-workers
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: training
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/part-of: aiprod
            matchExpressions:
              - {key: aiprod-pool, operator: In, values: [training-head, training]}
