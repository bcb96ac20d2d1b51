# Runs three nodes of the seats service, with TLS between them. deploy/README.md describes what to prepare and to edit.
#   kubectl create namespace seats
#   kubectl apply --filename statefulset.yaml

# The address for the service's clients, which leads to ready pods only.
apiVersion: v1
kind: Service
metadata:
  name: seats
  namespace: seats
spec:
  selector:
    app.kubernetes.io/name: seats
  ports:
    - name: web
      port: 80
      targetPort: web
---
# Gives every pod a DNS name. Nodes must find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: seats-peers
  namespace: seats
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: seats
  ports:
    - name: peers
      port: 7001
      targetPort: peers
---
# A cluster of three tolerates one unavailable voter. With five nodes, this may be 2.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: seats
  namespace: seats
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: seats
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: seats
  namespace: seats
spec:
  serviceName: seats-peers
  # ADDRESSES below has one address for each replica.
  replicas: 3
  # A new cluster forms only when all of its nodes run, so an ordered start would never finish.
  podManagementPolicy: Parallel
  # Each new pod must be ready, and so have caught up, before the next one is replaced.
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: seats
  template:
    metadata:
      labels:
        app.kubernetes.io/name: seats
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This covers preStop, and the longest time that a node needs to transfer leadership and close its files (docs/operate/production.md).
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: seats
      containers:
        - name: seats
          image: seats:1
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CLUSTER_ID
              value: seats-prod
            - name: ADVERTISE
              value: "$(POD_NAME).seats-peers.seats.svc:7001"
            - name: ADDRESSES
              value: "seats-0.seats-peers.seats.svc:7001,seats-1.seats-peers.seats.svc:7001,seats-2.seats-peers.seats.svc:7001"
            - name: TLS_DIR
              value: /etc/seats/tls
            # Only a certificate with this DNS name may act as a node.
            - name: PEER_NAMES
              value: "*.seats-peers.seats.svc"
            # To require tokens, create the secret seats-tokens, and set this to /etc/seats/tokens/tokens.toml.
            - name: TOKENS_FILE
              value: ""
          ports:
            - name: web
              containerPort: 3000
            - name: peers
              containerPort: 7001
            - name: probes
              containerPort: 8001
          # The ports open only after the node has verified its state, so a node has ten minutes to start.
          startupProbe:
            httpGet:
              path: /livez
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet:
              path: /livez
              port: probes
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            # A new pod has a new address, which DNS caches may hide from its peers for 30 seconds. Until then, no other pod
            # may be replaced or evicted.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          # Requests still arrive for a moment after the pod has begun to terminate.
          lifecycle:
            preStop:
              exec:
                command: ["sleep", "5"]
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/seats
            - name: tls
              mountPath: /etc/seats/tls
              readOnly: true
            - name: tokens
              mountPath: /etc/seats/tokens
              readOnly: true
      volumes:
        - name: tls
          secret:
            secretName: seats-tls
            defaultMode: 0440
        - name: tokens
          secret:
            secretName: seats-tokens
            optional: true
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
