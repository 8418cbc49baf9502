# PostgreSQL, Redis and a bucket in the namespace, for trying out. Nothing backs them up.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - stores.yaml
  - networkpolicies.yaml
patches:
  - path: environment.yaml
