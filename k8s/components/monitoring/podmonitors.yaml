# Metrics of Ray and of every process on the node, with the stages.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: aiprod-ray
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      app.kubernetes.io/component: ray
  podTargetLabels: [aiprod-pool, ray.io/cluster]
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      scrapeTimeout: 10s
---
# Metrics of the head: autoscaler, dashboard, and through its proxy the server's /metrics, which needs only one target.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: aiprod-head
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  selector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: head
  podTargetLabels: [ray.io/cluster]
  podMetricsEndpoints:
    - port: as-metrics
      interval: 15s
      scrapeTimeout: 10s
    - port: dash-metrics
      interval: 15s
      scrapeTimeout: 10s
    - port: serve
      path: /metrics
      # A key of the scope `metrics`: docs/operating/telemetry.md says how to create the Secret.
      authorization:
        type: Bearer
        credentials: {name: aiprod-metrics, key: key}
      interval: 15s
      scrapeTimeout: 10s
