# Restores the newest backup in a bucket into the volume of the first node. See docs/operations/kubernetes.md.
# The StatefulSet adopts this claim, so give it the size of the volume template.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-kalamdb-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: kalamdb-restore
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: restore
          image: ghcr.invalid/owner/kalamdb:0.1.0
          args: [restore, $(SOURCE), --data-dir, /data/kalamdb]
          envFrom:
            - secretRef:
                name: kalamdb-restore
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-kalamdb-0
