# The address for clients. It leads only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kalamdb
spec:
  selector:
    app.kubernetes.io/name: kalamdb
  ports:
    - name: api
      port: 8080
      targetPort: api
---
# Gives each node a stable host name, such as kalamdb-0.kalamdb-nodes.
apiVersion: v1
kind: Service
metadata:
  name: kalamdb-nodes
spec:
  clusterIP: None
  # A node becomes ready only after it has reached the others, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kalamdb
  ports:
    - name: api
      port: 8080
      targetPort: api
    - name: cluster
      port: 9188
      targetPort: cluster
