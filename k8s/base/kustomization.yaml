apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: aiprod
resources:
  - namespace.yaml
  - configmap.yaml
  - networkpolicies.yaml
  - rayservice.yaml
  - supervisor.yaml
