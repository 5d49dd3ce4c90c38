# Draining machines stops one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tercet
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tercet }
