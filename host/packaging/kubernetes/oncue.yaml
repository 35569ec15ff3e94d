# One host with a disk of its own. Plugins come from a ConfigMap (up to 1 MiB; binaryData for
# components), or from a volume: see the two places marked "plugins".
#
# The host listens on loopback as long as it has no tokens: the probes ask it from within the
# container, and "kubectl port-forward pod/oncue-0 7373" reaches it. To open it to others, make a token
# ("kubectl exec oncue-0 -- oncue token create ops --role admin"), then set ONCUE_LISTEN to
# 0.0.0.0:7373, and ONCUE_TLS_CERT and ONCUE_TLS_KEY to the files of a mounted Secret. The probes stay
# as they are.
apiVersion: v1
kind: ConfigMap
metadata:
  name: oncue-plugins
  labels: { app.kubernetes.io/name: oncue }
data:
  # Manifests as text: orders.toml; and under binaryData the components: orders.wasm.
  README: "files here are live: NAME.wasm, and NAME.toml beside it"
---
apiVersion: v1
kind: Service
metadata:
  name: oncue
  labels: { app.kubernetes.io/name: oncue }
spec:
  clusterIP: None
  # There is no other replica to turn to, and a host whose disk is full must be reached to be drained.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: oncue }
  ports:
    - { name: http, port: 7373, targetPort: http }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oncue
  labels: { app.kubernetes.io/name: oncue }
spec:
  serviceName: oncue
  # One: a store belongs to one process. For more, see shared-store.yaml.
  replicas: 1
  selector:
    matchLabels: { app.kubernetes.io/name: oncue }
  template:
    metadata:
      labels: { app.kubernetes.io/name: oncue }
    spec:
      # Longer than ONCUE_SHUTDOWN_DEADLINE below.
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: oncue
          image: oncue:0.2.0
          args: ["serve"]
          env:
            - { name: ONCUE_DATA_DIR, value: /var/lib/oncue }
            - { name: ONCUE_PLUGINS_DIR, value: /etc/oncue/plugins }
            - { name: ONCUE_LOG_FORMAT, value: json }
            - { name: ONCUE_SHUTDOWN_DEADLINE, value: 30s }
          ports:
            - { name: http, containerPort: 7373 }
          # Half of the memory limit is for tasks, unless "memory" says otherwise.
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          # A store that was not closed checks itself first: up to ten minutes. The host answers only
          # when that is done.
          startupProbe:
            exec: { command: ["/usr/bin/oncue", "check", "live"] }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          # Not "ready": a full disk is no reason to end the process.
          livenessProbe:
            exec: { command: ["/usr/bin/oncue", "check", "live"] }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            exec: { command: ["/usr/bin/oncue", "check", "ready"] }
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - { name: data, mountPath: /var/lib/oncue }
            - { name: plugins, mountPath: /etc/oncue/plugins, readOnly: true } # plugins
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: { medium: Memory, sizeLimit: 64Mi }
        - name: plugins # plugins: or a persistentVolumeClaim, filled by whoever deploys them
          configMap: { name: oncue-plugins }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 10Gi }
