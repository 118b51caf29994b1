apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kalamdb
spec:
  template:
    spec:
      containers:
        - name: kalamdb
          env:
            - name: KALAMDB_TLS_CERTIFICATE_FILE
              value: /tls/tls.crt
            - name: KALAMDB_TLS_KEY_FILE
              value: /tls/tls.key
          volumeMounts:
            # With `subPath`, Kubernetes would not update the files when the certificate is renewed.
            - name: tls
              mountPath: /tls
              readOnly: true
      volumes:
        - name: tls
          secret:
            secretName: kalamdb-tls
