# The environment of every pod. Passwords are in the Secret of the same name, which `aiprod k8s secret` creates.
apiVersion: v1
kind: ConfigMap
metadata:
  name: aiprod
  labels:
    app.kubernetes.io/part-of: aiprod
data:
  # The head declares a node dead after four checks without an answer, which is 12 s; by default it is a minute. The node then ends with
  # all of its replicas, so this is also the longest that a node may stand still (docs/internals/reliability.md).
  RAY_health_check_period_ms: "1000"
  RAY_health_check_timeout_ms: "2000"
  RAY_health_check_failure_threshold: "4"
  # A connection to a lost host ends after 5 s without an answer; by default after two to seven minutes. Until then a replica that owes
  # that host a result answers nobody, and none finds a new head, whose controller replaces them all.
  RAY_grpc_client_keepalive_time_ms: "10000"
  RAY_grpc_client_keepalive_timeout_ms: "5000"
  # Seconds for the start of Serve's HTTP proxy, tried three times; the default is too short for a busy node.
  RAY_SERVE_PROXY_READY_CHECK_TIMEOUT_S: "60"
  RAY_SERVE_PROXY_HEALTH_CHECK_TIMEOUT_S: "60"
  # Else every process does something ten times a second.
  RAY_SERVE_CONTROL_LOOP_INTERVAL_S: "0.3"
  RAY_SERVE_METRICS_EXPORT_INTERVAL_MS: "10000"
  # Serve's default would accept gRPC messages of two gigabytes.
  RAY_SERVE_GRPC_MAX_MESSAGE_SIZE: "40000000"
  # "1" puts HAProxy in place of Serve's own proxies. It is faster, but requests hang in it when the host of an ingress is lost.
  RAY_SERVE_ENABLE_HA_PROXY: "0"
  # Each change of the API's replicas starts a new HAProxy. The old one keeps its connections for so many seconds, then cuts them; a cut
  # POST /v1/videos/sync cancels its video. Serve holds back the ports of ended replicas 30 s longer (RAY_SERVE_PORT_QUARANTINE_S).
  RAY_SERVE_HAPROXY_HARD_STOP_AFTER_S: "3600"
  # The ports by which HAProxy reaches the replicas' gRPC. Ray's own processes take some of those that it would choose.
  RAY_SERVE_DIRECT_INGRESS_MIN_GRPC_PORT: "31500"
  RAY_SERVE_DIRECT_INGRESS_MAX_GRPC_PORT: "32500"
  # Prometheus reads Ray's metrics without the cluster's token, which Ray asks for from 2.61 on. The NetworkPolicies guard the ports.
  RAY_AUTH_SKIP_METRICS: "1"
  # Replicas log to the pod's output; files would be lost with the pod.
  RAY_LOG_TO_STDERR: "1"
  # Of Ray's own lines only warnings and errors. The others are statistics and probes, ten a second.
  RAY_BACKEND_LOG_LEVEL: warning
  RAY_LOGGER_LEVEL: warning
  RAY_USAGE_STATS_ENABLED: "0"
  # Only /tmp can be written.
  HOME: /tmp
  AIPROD_DATA: /tmp/aiprod
  XDG_CACHE_HOME: /tmp/cache
  TRITON_CACHE_DIR: /tmp/triton
  TORCHINDUCTOR_CACHE_DIR: /tmp/inductor
