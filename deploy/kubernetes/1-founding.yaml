# Founds the cluster, once: a job makes the first member's empty volume the beginning of a new cluster. The members
# themselves (2-members.yaml) only ever join, so one that comes back with an empty volume is taken in again and never begins
# a second cluster beside the first. Leave the job where it is when it has finished: as long as it exists, applying this
# file again does nothing.
---
# The volume that the first member takes over: the name is that of its claim in 2-members.yaml, and so is the size.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-cstore-0
  labels:
    app.kubernetes.io/name: cstore
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: batch/v1
kind: Job
metadata:
  name: cstore-founding
  labels:
    app.kubernetes.io/name: cstore
spec:
  backoffLimit: 20
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: init
          image: cstore:0.1.0
          args: [init, --data-dir=/var/lib/cstore/data]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 512Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/cstore
      volumes:
        - name: data
          persistentVolumeClaim:
            claimName: data-cstore-0
