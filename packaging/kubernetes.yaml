# A cluster of three nodes, each with a volume: kubectl apply -f packaging/kubernetes.yaml
# Clients inside of the cluster connect to millstream:9092. It needs Kubernetes 1.28 or later.
# The chart in packaging/helm adds TLS, SASL, racks and monitoring.
apiVersion: v1
kind: Service
metadata:
  name: millstream
spec:
  clusterIP: None
  # Nodes have to find each other before they are ready, and they serve clients while they catch up.
  publishNotReadyAddresses: true
  selector:
    app: millstream
  ports:
    - name: kafka
      port: 9092
    - name: admin
      port: 9644
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: millstream
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: millstream
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: millstream
spec:
  serviceName: millstream
  replicas: 3
  # A node is ready only with a majority, so they start together.
  podManagementPolicy: Parallel
  # A restarted node has to stay in sync for this long before an update stops the next one.
  minReadySeconds: 30
  selector:
    matchLabels:
      app: millstream
  template:
    metadata:
      labels:
        app: millstream
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
    spec:
      # A clean stop brings all records to their segments.
      terminationGracePeriodSeconds: 120
      enableServiceLinks: false
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: millstream
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        # This profile forbids io_uring, so the broker uses epoll. For the faster driver, see docs/install.md.
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: millstream
          image: millstream:latest
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: KAFKA_ADVERTISED_LISTENERS
              value: "PLAINTEXT://$(POD_NAME).millstream:9092,\
                CONTROLLER://$(POD_NAME).millstream:9093,INTERNAL://$(POD_NAME).millstream:9094"
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS
              value: millstream-0.millstream:9093,millstream-1.millstream:9093,millstream-2.millstream:9093
            - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
              value: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT
            - name: KAFKA_INTER_BROKER_LISTENER_NAME
              value: INTERNAL
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_MIN_INSYNC_REPLICAS
              value: "2"
          ports:
            - name: kafka
              containerPort: 9092
            - name: admin
              containerPort: 9644
          # A start after a crash replays the write-ahead log first.
          startupProbe:
            httpGet:
              path: /ready
              port: admin
            periodSeconds: 2
            failureThreshold: 300
          # Updates and evictions wait until the node's replicas are in sync. Only this probe may ask for
          # that: the other two end a pod that fails them.
          readinessProbe:
            httpGet:
              path: /in-sync
              port: admin
            periodSeconds: 5
            timeoutSeconds: 6
          livenessProbe:
            httpGet:
              path: /health
              port: admin
            timeoutSeconds: 6
            failureThreshold: 5
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 4Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/millstream
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
