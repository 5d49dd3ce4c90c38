# Zone c: a Service and a StatefulSet for each node. Set the image, the zone's label, the resources and the storage class.
---
apiVersion: v1
kind: Service
metadata:
  name: tercet-c1
  labels: { app.kubernetes.io/name: tercet, tercet/node: c1, tercet/zone: c }
spec:
  selector: { app.kubernetes.io/name: tercet, tercet/node: c1 }
  # A node becomes ready only after the others have reached it.
  publishNotReadyAddresses: true
  ports:
    - { name: peer, port: 7101 }
    - { name: client, port: 7201 }
    - { name: metrics, port: 7301 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tercet-c1
  labels: { app.kubernetes.io/name: tercet, tercet/node: c1, tercet/zone: c }
spec:
  serviceName: tercet-c1
  replicas: 1
  # Upgrades go node by node: delete one pod, and wait until it has caught up.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: tercet, tercet/node: c1 }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tercet, tercet/node: c1, tercet/zone: c }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - { key: topology.kubernetes.io/zone, operator: In, values: [zone-c] }
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: tercet }
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        # No liveness probe: a restart helps neither a node without a majority nor one whose disk has failed.
        - name: tercet
          image: tercet:0.6.0
          args:
            - serve
            - --topology=/etc/tercet/topology/topology.toml
            - --node=c1
            - --data-dir=/var/lib/tercet/data/c1
            - --certs=/etc/tercet/certs
            - --bind=0.0.0.0
            - --ready-listen=0.0.0.0:7401
            - --hold-after-fatal
          env:
            - { name: TERCET_LOG_FORMAT, value: json }
          ports:
            - { name: peer, containerPort: 7101 }
            - { name: client, containerPort: 7201 }
            - { name: metrics, containerPort: 7301 }
            - { name: ready, containerPort: 7401 }
          # The disruption budget counts ready pods, so only a voter that has caught up is ready.
          readinessProbe:
            httpGet: { path: /voter, port: ready }
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: { cpu: "2", memory: 4Gi }
            # The node sizes its key filters by this limit. Keep it equal to the request.
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/tercet }
            - { name: topology, mountPath: /etc/tercet/topology, readOnly: true }
            - { name: certs, mountPath: /etc/tercet/certs, readOnly: true }
      volumes:
        - name: topology
          configMap: { name: tercet-topology }
        - name: certs
          # 288 is the mode 0440.
          secret: { secretName: tercet-c1, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
---
apiVersion: v1
kind: Service
metadata:
  name: tercet-c2
  labels: { app.kubernetes.io/name: tercet, tercet/node: c2, tercet/zone: c }
spec:
  selector: { app.kubernetes.io/name: tercet, tercet/node: c2 }
  # A node becomes ready only after the others have reached it.
  publishNotReadyAddresses: true
  ports:
    - { name: peer, port: 7101 }
    - { name: client, port: 7201 }
    - { name: metrics, port: 7301 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tercet-c2
  labels: { app.kubernetes.io/name: tercet, tercet/node: c2, tercet/zone: c }
spec:
  serviceName: tercet-c2
  replicas: 1
  # Upgrades go node by node: delete one pod, and wait until it has caught up.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app.kubernetes.io/name: tercet, tercet/node: c2 }
  template:
    metadata:
      labels: { app.kubernetes.io/name: tercet, tercet/node: c2, tercet/zone: c }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - { key: topology.kubernetes.io/zone, operator: In, values: [zone-c] }
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: tercet }
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        # No liveness probe: a restart helps neither a node without a majority nor one whose disk has failed.
        - name: tercet
          image: tercet:0.6.0
          args:
            - serve
            - --topology=/etc/tercet/topology/topology.toml
            - --node=c2
            - --data-dir=/var/lib/tercet/data/c2
            - --certs=/etc/tercet/certs
            - --bind=0.0.0.0
            - --ready-listen=0.0.0.0:7401
            - --hold-after-fatal
          env:
            - { name: TERCET_LOG_FORMAT, value: json }
          ports:
            - { name: peer, containerPort: 7101 }
            - { name: client, containerPort: 7201 }
            - { name: metrics, containerPort: 7301 }
            - { name: ready, containerPort: 7401 }
          # The disruption budget counts ready pods, so only a voter that has caught up is ready.
          readinessProbe:
            httpGet: { path: /voter, port: ready }
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: { cpu: "2", memory: 4Gi }
            # The node sizes its key filters by this limit. Keep it equal to the request.
            limits: { memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/tercet }
            - { name: topology, mountPath: /etc/tercet/topology, readOnly: true }
            - { name: certs, mountPath: /etc/tercet/certs, readOnly: true }
      volumes:
        - name: topology
          configMap: { name: tercet-topology }
        - name: certs
          # 288 is the mode 0440.
          secret: { secretName: tercet-c2, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
