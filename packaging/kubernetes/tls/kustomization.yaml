# The cluster of ../base, with the certificate in the Secret `kalamdb-tls`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - path: mount-certificate.yaml
