apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: aiprod
resources:
  - ../../base
  - disruption.yaml
components:
  - ../../components/stores
patches:
  - path: rayservice.yaml
  # A smaller head than on a GPU cluster.
  - target: {kind: RayService, name: aiprod}
    patch: |-
      - op: replace
        path: /spec/rayClusterConfig/headGroupSpec/template/spec/containers/0/resources
        value:
          requests: {cpu: "1", memory: 4Gi}
          limits: {cpu: "1", memory: 4Gi}
images:
  - name: aiprod
    newTag: 0.5.0-cpu
