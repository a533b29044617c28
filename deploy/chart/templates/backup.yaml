{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
{{- if eq (empty $backup.s3) (empty $backup.existingClaim) }}
{{- fail "set either backup.s3 or backup.existingClaim" }}
{{- end }}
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
        metadata:
          labels: {{- include "rafter.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "rafter.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "rafter.container" . | nindent 14 }}
              command: [rafter-cli, backup, --keep, {{ quote $backup.keep }}, {{ $backup.s3 | default "/backup" | quote }}]
              env:
                - name: RAFTERCLI_ENDPOINTS
                  value: {{ include "rafter.name" . }}.{{ include "rafter.domain" . }}:7379
                {{- include "rafter.cliEnv" . | nindent 16 }}
              {{- with $backup.envSecret }}
              envFrom:
                - secretRef: {name: {{ . }}}
              {{- end }}
              resources: {{ toJson $backup.resources }}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                {{- if $backup.existingClaim }}
                - {name: backup, mountPath: /backup}
                {{- end }}
                {{- if .Values.tls.existingSecret }}
                - {name: tls, mountPath: /tls, readOnly: true}
                {{- end }}
          volumes:
            - {name: tmp, emptyDir: {}}
            {{- with $backup.existingClaim }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ . }}}
            {{- end }}
            {{- with .Values.tls.existingSecret }}
            - name: tls
              secret:
                secretName: {{ . }}
                items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
{{- end }}
