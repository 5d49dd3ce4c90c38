# Draining machines stops one node at a time, and none while another one is down, behind or without its vote.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tercet
spec:
  # One less than the number of voters. maxUnavailable would not miss a node whose StatefulSet has no pod.
  minAvailable: 5
  selector:
    matchLabels: { app.kubernetes.io/name: tercet }
