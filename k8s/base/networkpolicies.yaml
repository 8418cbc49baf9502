# Only the traffic below may enter or leave the namespace.
# KubeRay's own `networkPolicy` is not used: it is alpha, and is silently ignored without its feature gate.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nothing-else
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
---
# HTTP and gRPC from outside. Ray pods reach each other on every port, because object store, raylets and replicas choose theirs.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ray
spec:
  podSelector: &ray
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      app.kubernetes.io/component: ray
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {protocol: TCP, port: 8000}
        - {protocol: TCP, port: 9000}
    - from:
        - podSelector: *ray
  egress:
    - to:
        - podSelector: *ray
---
# The rule names no peer. The resolver may be a pod, a cache on the node, or the cloud's own, each at another address.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dns
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
  policyTypes: [Egress]
  egress:
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
---
# KubeRay sends the Serve config to the head's dashboard, and checks the health of its proxy. It submits the training job the same way.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: operator-to-head
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
    matchExpressions:
      - {key: aiprod-pool, operator: In, values: [head, training-head]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: &operators
            matchExpressions:
              - {key: kubernetes.io/metadata.name, operator: In, values: [kuberay-system, ray-system, default]}
          podSelector:
            matchLabels:
              app.kubernetes.io/component: kuberay-operator
        - namespaceSelector: *operators
          podSelector:
            matchLabels:
              app.kubernetes.io/name: kuberay-operator
      ports:
        - {protocol: TCP, port: 8265}
        - {protocol: TCP, port: 8000}
---
# The autoscaler needs the API server, which has another address in each cluster. The rule names no peer: with Cilium, no block of
# addresses matches an API server on the nodes. The clouds' metadata services use other ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: head-to-kubernetes
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: head
  policyTypes: [Egress]
  egress:
    - ports:
        - {protocol: TCP, port: 443}
        - {protocol: TCP, port: 6443}
---
# The head needs Redis, the pods with the API need PostgreSQL. Their addresses differ in each cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: head-to-redis
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-pool: head
  policyTypes: [Egress]
  egress:
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [169.254.0.0/16]
      ports:
        - {protocol: TCP, port: 6379}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: api-to-postgresql
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      aiprod-api: "yes"
  policyTypes: [Egress]
  egress:
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [169.254.0.0/16]
      ports:
        - {protocol: TCP, port: 5432}
---
# Every stage uses the bucket. Port 443 also carries weights from the hub, and webhooks. The cloud's metadata address is excluded.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ray-to-bucket
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
  policyTypes: [Egress]
  egress:
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [169.254.0.0/16]
      ports:
        - {protocol: TCP, port: 443}
