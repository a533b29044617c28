{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "rafter.name" . }}-backup
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 4
      template:
        {{- $command := list "rafter-cli" "backup" "--keep" (toString $backup.keep) }}
        {{- include "rafter.toolPod" (dict "root" . "name" "backup" "command" $command "store" $backup "storeName" "backup" "resources" $backup.resources) | nindent 8 }}
{{- end }}
