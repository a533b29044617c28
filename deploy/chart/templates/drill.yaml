{{- $drill := .Values.drill | default dict }}
{{- if $drill.enabled }}
{{- $source := $drill.source | default "backup" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "rafter.name" . }}-drill
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  schedule: {{ $drill.schedule | default "0 5 * * 0" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        {{- $command := list "rafter-cli" "backup" "drill" "--record" "--age-max" (toString (int ($drill.ageMaxSeconds | default 93600))) }}
        {{- include "rafter.toolPod" (dict "root" . "name" "drill" "command" $command "store" (get .Values $source | default dict) "storeName" $source "resources" ($drill.resources | default .Values.resources)) | nindent 8 }}
{{- end }}
