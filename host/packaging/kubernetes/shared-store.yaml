# Three hosts on one store in PostgreSQL, in the place of oncue.yaml. Clients use https://oncue:7373.
#
# The certificate must name "oncue" and "*.oncue-hosts.NAMESPACE.svc"; ca.crt vouches for it.
#
#   kubectl create secret generic oncue-tls --from-file=tls.crt --from-file=tls.key --from-file=ca.crt
#   kubectl create secret generic oncue-store --from-file=url    # postgres://USER:PASSWORD@HOST/DATABASE
#   kubectl create configmap oncue-plugins --from-file=plugins/  # up to 1 MiB; see "plugins" below
#   (make the first token, as first-token.yaml says)
#   kubectl apply -f shared-store.yaml
#
# For AMQP clients, set ONCUE_AMQP_LISTEN to 0.0.0.0:5671 and add that port to the Service "oncue".
apiVersion: v1
kind: Service
metadata:
  name: oncue
  labels: { app.kubernetes.io/name: oncue }
spec:
  selector: { app.kubernetes.io/name: oncue }
  ports:
    - { name: https, port: 7373, targetPort: https }
---
apiVersion: v1
kind: Service
metadata:
  name: oncue-hosts
  labels: { app.kubernetes.io/name: oncue }
spec:
  clusterIP: None
  # Hosts reach each other while they start and stop too.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: oncue }
  ports:
    - { name: https, port: 7373, targetPort: https }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: oncue
  labels: { app.kubernetes.io/name: oncue }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: oncue }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: oncue
  labels: { app.kubernetes.io/name: oncue }
spec:
  serviceName: oncue-hosts
  replicas: 3
  # A host on a dead node must not keep the others from starting. Updates still go one by one.
  podManagementPolicy: Parallel
  # Time for an updated host's copy to catch up before the next host stops, and for DNS caches,
  # which keep its old address for 30 s.
  minReadySeconds: 35
  selector:
    matchLabels: { app.kubernetes.io/name: oncue }
  template:
    metadata:
      labels: { app.kubernetes.io/name: oncue }
    spec:
      # Longer than preStop, ONCUE_SHUTDOWN_DEADLINE and the wait for a successor together.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # They would be variables such as ONCUE_PORT, which are no settings.
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app.kubernetes.io/name: oncue }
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
            - { name: NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: ONCUE_HOST_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: ONCUE_STORE, valueFrom: { secretKeyRef: { name: oncue-store, key: url } } }
            - { name: ONCUE_LISTEN, value: "0.0.0.0:7373" }
            - { name: ONCUE_ADVERTISE, value: "https://$(ONCUE_HOST_NAME).oncue-hosts.$(NAMESPACE).svc:7373" }
            - { name: ONCUE_AUTH, value: required }
            - { name: ONCUE_TLS_CERT, value: /etc/oncue/tls/tls.crt }
            - { name: ONCUE_TLS_KEY, value: /etc/oncue/tls/tls.key }
            - { name: ONCUE_CA_FILE, value: /etc/oncue/tls/ca.crt }
            - { name: ONCUE_DATA_DIR, value: /var/lib/oncue }
            - { name: ONCUE_PLUGINS_DIR, value: /etc/oncue/plugins }
            - { name: ONCUE_LOG_FORMAT, value: json }
            - { name: ONCUE_SHUTDOWN_DEADLINE, value: 30s }
          ports:
            - { name: https, containerPort: 7373 }
          # Each host must be able to do all the work.
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          # Until the Service sends no new connections. It needs Kubernetes 1.30.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          # A host listens once it has reached the database.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: "/livez" }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: "/livez" }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Followers count as ready: they forward, and an update would wait for them for ever.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: "/readyz?role=any" }
            # Older clusters ignore minReadySeconds under Parallel, so the probe waits as long.
            initialDelaySeconds: 35
            periodSeconds: 2
            timeoutSeconds: 5
          volumeMounts:
            - { name: data, mountPath: /var/lib/oncue }
            - { name: tls, mountPath: /etc/oncue/tls, readOnly: true }
            - { name: plugins, mountPath: /etc/oncue/plugins, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: tmp
          emptyDir: { medium: Memory, sizeLimit: 64Mi }
        - name: tls
          secret: { secretName: oncue-tls }
        - name: plugins # plugins: or a volume that whoever deploys them fills
          configMap: { name: oncue-plugins }
  # The host's audit log and its copy, by which it notices a database that has lost commits.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 10Gi }
