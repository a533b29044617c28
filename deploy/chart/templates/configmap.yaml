# The count is not in the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
data:
  pods: {{ .Values.replicas | quote }}
