# Founds a new cluster with the access table of the ConfigMap: `kubectl create -f once/init.yaml`. Set the image.
# It calls every node's peer port.
# Keep it out of whatever is applied again: over empty volumes it would found an empty cluster, which knows no earlier payment.
apiVersion: batch/v1
kind: Job
metadata:
  # `kubectl apply` refuses an object without a name.
  generateName: tercet-init-
  labels: { app.kubernetes.io/name: tercet-init }
spec:
  # Each attempt waits about a minute for the voters. After the deadline the Job founds nothing.
  backoffLimit: 6
  activeDeadlineSeconds: 900
  template:
    metadata:
      # Not the nodes' label, which the disruption budget counts.
      labels: { app.kubernetes.io/name: tercet-init }
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: init
          image: tercet:0.6.0
          args:
            - init
            - --access=/etc/tercet/topology/access.toml
            - --topology=/etc/tercet/topology/topology.toml
            - --certs=/etc/tercet/certs
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 128Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: topology, mountPath: /etc/tercet/topology, readOnly: true }
            - { name: certs, mountPath: /etc/tercet/certs, readOnly: true }
      volumes:
        - name: topology
          configMap: { name: tercet-topology }
        - name: certs
          # Founding needs a node's key. 288 is the mode 0440.
          secret: { secretName: tercet-a1, defaultMode: 288 }
