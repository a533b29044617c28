{{- /* With --reuse-values, a release of an older chart lacks these values. */}}
{{- $archive := .Values.archive | default dict }}
{{- if $archive.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "rafter.name" . }}-archive
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 1 $archive }}
  {{- if $archive.existingClaim }}
  # Most volumes attach to one machine at a time.
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: {{- include "rafter.labels" . | nindent 6 }}
      app.kubernetes.io/component: archive
  template:
    {{- $command := list "rafter-cli" "archive" "--keep" (toString ($archive.keep | default 7)) "--every" (toString ($archive.everySeconds | default 10)) }}
    {{- include "rafter.toolPod" (dict "root" . "name" "archive" "command" $command "store" $archive "storeName" "archive" "resources" $archive.resources) | nindent 4 }}
{{- end }}
