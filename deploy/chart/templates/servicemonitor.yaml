{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{ merge (include "rafter.labels" . | fromYaml) ($monitor.labels | default dict) | toJson }}
spec:
  selector:
    matchLabels: {{- include "rafter.labels" . | nindent 6 }}
  endpoints:
    # Only the headless Service has this port. It also lists pods that are not ready.
    - port: http
      # The alert rules expect this name.
      relabelings: [{action: replace, targetLabel: job, replacement: rafter}]
{{- end }}
