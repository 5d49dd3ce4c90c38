# Draining machines stops one node at a time, and none while another one is down, behind or without its vote.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tercet
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: tercet }
