# A cluster of three nodes. Create the Secret `kalamdb` first: see docs/operations/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - stateful-set.yaml
  - disruption-budget.yaml
