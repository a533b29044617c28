{{- if not .Values.auth.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
stringData:
  password: {{ required "set auth.password or auth.existingSecret" .Values.auth.password | list "auth.password" | include "rafter.text" | quote }}
{{- end }}
