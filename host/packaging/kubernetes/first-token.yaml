# The hosts of shared-store.yaml do not start without a token. This one listens on loopback, and
# stores the first token in the database. Run it once, before them:
#
#   kubectl apply -f first-token.yaml
#   kubectl wait --for=condition=Ready --timeout=5m pod/oncue-first-token
#   kubectl exec oncue-first-token -- oncue token create ops --role admin
#   kubectl delete -f first-token.yaml
apiVersion: v1
kind: Pod
metadata:
  name: oncue-first-token
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: oncue
      image: oncue:0.2.0
      args: ["serve"]
      env:
        - { name: ONCUE_STORE, valueFrom: { secretKeyRef: { name: oncue-store, key: url } } }
      resources:
        requests: { cpu: 100m, memory: 256Mi }
        limits: { memory: 1Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: ["ALL"] }
      readinessProbe:
        exec: { command: ["/usr/bin/oncue", "check", "ready"] }
        periodSeconds: 2
        timeoutSeconds: 5
      volumeMounts:
        - { name: data, mountPath: /var/lib/oncue }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - { name: data, emptyDir: {} }
    - { name: tmp, emptyDir: {} }
