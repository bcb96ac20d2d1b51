# Mounts the volume of a stopped pod of seats, for commands that work on its data folder. deploy/README.md has the steps.
# It has none of the service's labels, so that no request is sent to it.

apiVersion: v1
kind: Pod
metadata:
  name: seats-0-maintenance
  namespace: seats
  labels:
    app.kubernetes.io/name: seats-maintenance
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  # As PID 1, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: seats
      image: seats:1
      command: ["sleep", "infinity"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: ["ALL"]
      volumeMounts:
        - name: data
          mountPath: /var/lib/seats
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-seats-0
