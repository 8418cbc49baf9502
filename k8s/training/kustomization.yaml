apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: aiprod
resources:
  - claim.yaml
  - networkpolicy.yaml
  - rayjob.yaml
images:
  - name: aiprod
    newName: registry.example.com/aiprod
    newTag: 0.5.0-gpu
