# Three members with stable names and volumes of their own. Apply 1-founding.yaml first, and make the secret:
#
#   kubectl create secret generic cstore --from-literal=cluster.key="$(openssl rand -base64 48)" \
#     --from-literal=admin.token="$(openssl rand -hex 32)"
---
# Gives each member its name: cstore-0.cstore and so on, which members and clients dial.
apiVersion: v1
kind: Service
metadata:
  name: cstore
  labels:
    app.kubernetes.io/name: cstore
spec:
  clusterIP: None
  # Members find each other before they are ready: none is until a majority is there.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: cstore
    app.kubernetes.io/component: member
  ports:
    - name: clients
      port: 27017
    - name: members
      port: 17017
    - name: admin
      port: 28017
---
# Nodes are emptied one member at a time: a majority stays.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cstore
  labels:
    app.kubernetes.io/name: cstore
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: cstore
      app.kubernetes.io/component: member
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: cstore
  labels:
    app.kubernetes.io/name: cstore
spec:
  serviceName: cstore
  replicas: 3
  # After an outage of all, the first is not ready before the second is there. Upgrades go one by one all the same, from the
  # last to the first, each when the one before is ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: cstore
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cstore
        app.kubernetes.io/component: member
    spec:
      automountServiceAccountToken: false
      # A member that is stopped hands the lead over first and flushes.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Two members on one node would be lost together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: cstore
                  app.kubernetes.io/component: member
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cstore
              app.kubernetes.io/component: member
      containers:
        - name: cstore
          image: cstore:0.1.0
          args:
            - serve
            - --data-dir=/var/lib/cstore/data
            - --listen=0.0.0.0:27017
            - --peer-listen=0.0.0.0:17017
            - --admin-listen=0.0.0.0:28017
            - --advertise=$(POD_NAME).cstore.$(POD_NAMESPACE).svc.cluster.local:27017
            # All members, the same on each. More replicas need no more names here: one that answers is enough.
            - --join=cstore-0.cstore.$(POD_NAMESPACE).svc.cluster.local:17017,cstore-1.cstore.$(POD_NAMESPACE).svc.cluster.local:17017,cstore-2.cstore.$(POD_NAMESPACE).svc.cluster.local:17017
            - --auth
            - --key-file=/etc/cstore/cluster.key
            - --admin-token-file=/etc/cstore/admin.token
            # Half of the limit below: the rest is the system's cache of files.
            - --memory=1024
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
          ports:
            - name: clients
              containerPort: 27017
            - name: members
              containerPort: 17017
            - name: admin
              containerPort: 28017
          # While it joins, is repaired or replays its log, it answers nothing; for an hour that is no reason to stop it.
          startupProbe:
            httpGet:
              path: /health/live
              port: admin
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /health/live
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /health/ready
              port: admin
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          volumeMounts:
            - name: data
              mountPath: /var/lib/cstore
            - name: secrets
              mountPath: /etc/cstore
              readOnly: true
      volumes:
        - name: secrets
          secret:
            secretName: cstore
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: cstore
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 20Gi
