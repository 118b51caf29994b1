apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kalamdb
spec:
  serviceName: kalamdb-nodes
  replicas: 3
  # The default starts a pod only when the previous one is ready, but no node is ready without a majority.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: kalamdb
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kalamdb
    spec:
      # The server does not need the variables of service links.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: kalamdb
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kalamdb
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # The default would make the key files readable by the group at every start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: kalamdb
          image: ghcr.invalid/owner/kalamdb:0.1.0
          ports:
            - name: api
              containerPort: 8080
            - name: cluster
              containerPort: 9188
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # A subdirectory, unlike the mount point, can be moved aside and holds no lost+found.
            - name: KALAMDB_DATA_DIR
              value: /data/kalamdb
            - name: KALAMDB_CLUSTER_PEERS
              value: kalamdb-0.kalamdb-nodes:9188,kalamdb-1.kalamdb-nodes:9188,kalamdb-2.kalamdb-nodes:9188
            - name: KALAMDB_CLUSTER_ADDRESS
              value: $(POD_NAME).kalamdb-nodes:9188
            - name: KALAMDB_CLUSTER_LISTEN
              value: 0.0.0.0:9188
            - name: KALAMDB_LOG_FORMAT
              value: json
            - name: KALAMDB_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: kalamdb
                  key: cluster-secret
            - name: KALAMDB_ROOT_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: kalamdb
                  key: root-password
            - name: KALAMDB_METRICS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: kalamdb
                  key: metrics-token
          # /livez does not respond while the database recovers from a crash. It does respond while the node waits for
          # the others, so a missing majority restarts no pod. The probes use plain HTTP even if TLS is on.
          startupProbe:
            httpGet:
              path: /livez
              port: api
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet:
              path: /livez
              port: api
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: api
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # Keeps serving until the Service has stopped sending new connections to this pod.
            preStop:
              exec:
                command: [sleep, "5"]
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
