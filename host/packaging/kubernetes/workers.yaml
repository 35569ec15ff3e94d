# Workers for the host of oncue.yaml, once that listens with TLS, or for those of shared-store.yaml.
#
#   kubectl exec oncue-0 -- oncue token create farm --role application --work '*' > token
#   kubectl create secret generic oncue-worker --from-file=token --from-file=ca.crt
#   kubectl apply -f workers.yaml
#
# Each is named after its pod. It opens no port, so it has no probe: see "oncue workers". A new token
# or ca.crt in the Secret needs no restart.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: oncue-worker
  labels: { app.kubernetes.io/name: oncue-worker }
spec:
  replicas: 3
  # Time to join and compile before the next pod is replaced. One that is refused ends sooner.
  minReadySeconds: 30
  selector:
    matchLabels: { app.kubernetes.io/name: oncue-worker }
  template:
    metadata:
      labels: { app.kubernetes.io/name: oncue-worker }
    spec:
      # Longer than ONCUE_SHUTDOWN_DEADLINE below.
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: worker
          image: oncue:0.2.0
          # The host's certificate must have this name.
          args: ["worker", "--of", "https://oncue:7373", "--cache", "/var/cache/oncue"]
          env:
            - { name: ONCUE_TOKEN_FILE, value: /etc/oncue/worker/token }
            - { name: ONCUE_CA_FILE, value: /etc/oncue/worker/ca.crt }
            - { name: ONCUE_SHUTDOWN_DEADLINE, value: 30s }
          # It offers a thread for each processor of the limit, and half of the memory.
          resources:
            limits: { cpu: "2", memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: access, mountPath: /etc/oncue/worker, readOnly: true }
            - { name: cache, mountPath: /var/cache/oncue }
      volumes:
        - name: access
          secret: { secretName: oncue-worker }
        - name: cache
          emptyDir: { sizeLimit: 4Gi }
