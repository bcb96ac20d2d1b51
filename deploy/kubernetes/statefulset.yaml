# Runs three nodes with TLS and tokens. README.md describes what to prepare and to edit.
#   kubectl create namespace placement
#   kubectl --namespace placement apply --filename deploy/kubernetes/statefulset.yaml

# Gives every pod a DNS name. Nodes must find each other before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: placement-center-peers
  namespace: placement
  labels:
    app.kubernetes.io/name: placement-center
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: placement-center
  ports:
    - name: grpc
      port: 7001
      targetPort: grpc
    - name: http
      port: 8001
      targetPort: http
---
# A cluster of three tolerates one unavailable voter. With five nodes, this may be 2.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: placement-center
  namespace: placement
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: placement-center
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: placement-center
  namespace: placement
  labels:
    app.kubernetes.io/name: placement-center
spec:
  serviceName: placement-center-peers
  # PLACEMENT_ADDRESSES below has one address for each replica.
  replicas: 3
  # A new cluster forms only when all of its nodes run, so an ordered start would never finish.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update ignores the disruption budget, and may delete a pod while another is down. Evict the pods
  # instead, as README.md shows.
  updateStrategy:
    type: OnDelete
  # A volume holds a node's identity, so it is never deleted automatically.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: placement-center
  template:
    metadata:
      labels:
        app.kubernetes.io/name: placement-center
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This covers the longest time that a node needs to transfer leadership and close its files (docs/operate/production.md).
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
                  app.kubernetes.io/name: placement-center
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: placement-center
      containers:
        - name: placement-center
          image: placement-center:0.16.0
          # The image sets the data folder and the ports.
          args:
            - start
            - --cluster-id=prod
            - --advertise=$(POD_NAME).placement-center-peers.placement.svc:7001
            - --tls-cert=/etc/placement-center/tls/tls.crt
            - --tls-key=/etc/placement-center/tls/tls.key
            - --tls-peer-names=placement-center-node
            - --tls-optional-client-certs
            - --tokens=/etc/placement-center/tokens/tokens.toml
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PLACEMENT_ADDRESSES
              value: "placement-center-0.placement-center-peers.placement.svc:7001,placement-center-1.placement-center-peers.placement.svc:7001,placement-center-2.placement-center-peers.placement.svc:7001"
            # Commands that run in the pod use the next two variables, and the node also uses the CA.
            - name: PLACEMENT_ENDPOINTS
              value: $(PLACEMENT_ADDRESSES)
            - name: PLACEMENT_TLS_CA
              value: /etc/placement-center/tls/ca.crt
          ports:
            - name: grpc
              containerPort: 7001
            - name: http
              containerPort: 8001
          # A large store is slow to load, so a node has ten minutes to start.
          startupProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet:
              path: /livez
              port: http
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
              scheme: HTTPS
            # A new pod has a new address, which DNS caches may hide from its peers for 30 seconds. Until then it must not count
            # for the disruption budget, which ignores minReadySeconds.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/placement-center
            # Backups that are piped in or compressed are unpacked here.
            - name: tmp
              mountPath: /tmp
            - name: tls
              mountPath: /etc/placement-center/tls
              readOnly: true
            - name: tokens
              mountPath: /etc/placement-center/tokens
              readOnly: true
      volumes:
        - name: tmp
          emptyDir: {}
        - name: tls
          secret:
            secretName: placement-center-tls
            defaultMode: 0440
        - name: tokens
          secret:
            secretName: placement-center-tokens
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
