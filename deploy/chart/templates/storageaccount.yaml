{{- $account := .Values.storageAccount | default dict }}
{{- if and $account.annotations (not $account.existing) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "rafter.name" . }}-storage
  labels: {{- include "rafter.labels" . | nindent 4 }}
  annotations: {{ toJson $account.annotations }}
{{- end }}
