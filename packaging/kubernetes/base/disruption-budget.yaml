# Two of the three nodes are a majority, so a drain may evict only one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kalamdb
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kalamdb
