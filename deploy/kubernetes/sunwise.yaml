# A cluster of three nodes. Build ../Dockerfile, push the image to your registry, and name it below.
#
#   kubectl apply -f deploy/kubernetes/sunwise.yaml
#   kubectl exec sunwise-0 -- sunwise cluster init     # once, when the three pods run
#   kubectl rollout status statefulset/sunwise
#
# A pod keeps its identity and its data in its volume. After a restart it is the same member, even
# with a new address. Run commands in a pod: `kubectl exec sunwise-0 -- sunwise cluster status`.
#
# - To add nodes, raise `replicas`. The new pods join by themselves.
# - To remove a node, run `cluster leave` for the pod with the highest number. Wait until its log
#   says that it has handed over all data. Then lower `replicas` and delete its volume
#   (`kubectl delete pvc data-sunwise-N`), because a member that left does not join again.
# - A pod that lost its volume joins as a new member. Remove the old one with `cluster remove`.

# DNS names of the pods, for peers. It includes pods that are not ready, because a node becomes
# ready by talking to the others.
apiVersion: v1
kind: Service
metadata:
  name: sunwise-peers
  labels:
    app.kubernetes.io/name: sunwise
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: sunwise
  ports:
    - name: peer
      port: 7071
      protocol: TCP
---
# For clients: whichever pod is ready.
apiVersion: v1
kind: Service
metadata:
  name: sunwise
  labels:
    app.kubernetes.io/name: sunwise
spec:
  selector:
    app.kubernetes.io/name: sunwise
  ports:
    - name: http
      port: 7070
      targetPort: http
      protocol: TCP
---
# Nothing is encrypted or authenticated, so only peers may reach the peer port. Pods of this
# namespace and Prometheus may reach the HTTP port, and thus the data. Change the labels to those of
# your Prometheus.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sunwise
  labels:
    app.kubernetes.io/name: sunwise
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: sunwise
  policyTypes:
    - Ingress
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: sunwise
      ports:
        - port: 7071
          protocol: TCP
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
          podSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      ports:
        - port: 7070
          protocol: TCP
---
# With three replicas of each key, reads and writes by majority go on without one of them.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sunwise
  labels:
    app.kubernetes.io/name: sunwise
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: sunwise
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sunwise
  labels:
    app.kubernetes.io/name: sunwise
spec:
  serviceName: sunwise-peers
  replicas: 3
  # Starts all pods at once, since no pod gets ready alone. Updates still go one by one.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: sunwise
  template:
    metadata:
      labels:
        app.kubernetes.io/name: sunwise
      # The usual configuration of Prometheus finds the pods by these.
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7070"
    spec:
      # Nothing here talks to the API of Kubernetes.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Longer than preStop plus SUNWISE_DRAIN_TIMEOUT: after the drain, the node writes to disk.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: sunwise
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: sunwise
      containers:
        - name: sunwise
          image: sunwise:0.1.0
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Kubernetes 1.35 and later copies this label from the machine to the pod, by default.
            # Without it the zone is empty. The zone applies only when the node joins.
            - name: SUNWISE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: SUNWISE_NAME
              value: $(POD_NAME)
            - name: SUNWISE_PEER
              value: 0.0.0.0:7071
            - name: SUNWISE_ADVERTISE
              value: $(POD_NAME).sunwise-peers:7071
            - name: SUNWISE_JOIN
              value: sunwise-0.sunwise-peers:7071,sunwise-1.sunwise-peers:7071,sunwise-2.sunwise-peers:7071
            - name: SUNWISE_ALLOWED_HOSTS
              value: sunwise,sunwise.$(POD_NAMESPACE),sunwise.$(POD_NAMESPACE).svc,sunwise.$(POD_NAMESPACE).svc.cluster.local,$(POD_NAME).sunwise-peers
            # No TLS and no users: only the network policy protects the ports.
            - name: SUNWISE_INSECURE
              value: "true"
            - name: SUNWISE_MEMORY
              value: 1gb
            - name: SUNWISE_SHARDS
              value: "2"
            - name: SUNWISE_DRAIN_TIMEOUT
              value: 20s
          ports:
            - name: http
              containerPort: 7070
              protocol: TCP
            - name: peer
              containerPort: 7071
              protocol: TCP
          # The node serves HTTP only after it has read its logs. This probe allows 15 minutes.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 450
          # A node that waits for a cluster is live, but not ready.
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            # Waits until the service sends no more requests: a draining node refuses them.
            preStop:
              exec:
                command:
                  - sleep
                  - "5"
          # Memory: at least 1.1 x SUNWISE_MEMORY + 220 MB; the rest is for the cache of files.
          resources:
            requests:
              cpu: "2"
              memory: 1536Mi
            limits:
              memory: 1536Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /var/lib/sunwise
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 20Gi
