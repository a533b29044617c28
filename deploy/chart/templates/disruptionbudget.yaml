apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  # A group has three replicas, however many pods there are.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "rafter.selector" . | nindent 6 }}
