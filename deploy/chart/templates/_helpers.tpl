{{- define "rafter.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-rafter") (contains "rafter" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 45 | trimSuffix "-" -}}
{{- end }}

{{- define "rafter.labels" -}}
app.kubernetes.io/name: rafter
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "rafter.selector" -}}
{{ include "rafter.labels" . }}
app.kubernetes.io/component: server
{{- end }}

{{- define "rafter.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Takes a name and a value. Helm reads numbers in files as floats, and prints 1000000 as 1e+06. */}}
{{- define "rafter.text" -}}
{{- $value := last . -}}
{{- if not (kindIs "float64" $value) -}}
{{ $value }}
{{- else if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) -}}
{{ fail (printf "%s has too many digits for a number: quote it" (first .)) }}
{{- else -}}
{{ toJson $value }}
{{- end -}}
{{- end }}

{{- define "rafter.password" -}}
valueFrom:
  secretKeyRef:
    name: {{ .Values.auth.existingSecret | default (include "rafter.name" .) }}
    key: password
{{- end }}

{{/* Not empty if the peers use the certificate that the chart generates. */}}
{{- define "rafter.generatesTls" -}}
{{- $insecure := get (.Values.config.peer | default dict) "insecure" | toString | lower -}}
{{- if not (or .Values.tls.existingSecret (has $insecure (list "true" "1"))) }}true{{ end -}}
{{- end }}

{{/* What the pods of servers and of backups have in common. */}}
{{- define "rafter.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "rafter.container" -}}
image: {{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | list "image.tag" | include "rafter.text" }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "rafter.cliEnv" -}}
- name: RAFTERCLI_PASSWORD
  {{- include "rafter.password" . | nindent 2 }}
{{- if .Values.tls.existingSecret }}
- {name: RAFTERCLI_CACERT, value: /tls/ca.crt}
{{- end }}
{{- end }}

{{/* With --reuse-values, a release of an older chart lacks the value. */}}
{{- define "rafter.zoneFrom" -}}
{{ ternary "none" (.Values.zoneFrom | default "podLabel") (hasKey (.Values.config.node | default dict) "zone") }}
{{- end }}

{{/* The pod of a backup, an archiver or a drill. Takes root, name, command, store, storeName and resources.

The store is the values of `backup` or `archive`. Its folder is the command's last argument. */}}
{{- define "rafter.toolPod" -}}
{{- $root := .root }}
{{- $account := $root.Values.storageAccount | default dict }}
{{- if eq (empty .store.s3) (empty .store.existingClaim) }}
{{- fail (printf "set either %s.s3 or %s.existingClaim" .storeName .storeName) }}
{{- end -}}
metadata:
  labels: {{- include "rafter.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .name }}
spec:
  {{- include "rafter.pod" $root | nindent 2 }}
  {{- if or $account.existing $account.annotations }}
  serviceAccountName: {{ $account.existing | default (print (include "rafter.name" $root) "-storage") }}
  {{- end }}
  restartPolicy: {{ ternary "Always" "Never" (eq .name "archive") }}
  containers:
    - name: {{ .name }}
      {{- include "rafter.container" $root | nindent 6 }}
      command: {{ append .command (.store.s3 | default (print "/" .storeName)) | toJson }}
      env:
        - name: RAFTERCLI_ENDPOINTS
          value: {{ include "rafter.name" $root }}.{{ include "rafter.domain" $root }}:7379
        {{- include "rafter.cliEnv" $root | nindent 8 }}
      {{- with .store.envSecret }}
      envFrom:
        - secretRef: {name: {{ . }}}
      {{- end }}
      resources: {{ toJson (.resources | default dict) }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        {{- if .store.existingClaim }}
        - {name: {{ .storeName }}, mountPath: /{{ .storeName }}, readOnly: {{ eq .name "drill" }}}
        {{- end }}
        {{- if $root.Values.tls.existingSecret }}
        - {name: tls, mountPath: /tls, readOnly: true}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    {{- if .store.existingClaim }}
    - name: {{ .storeName }}
      persistentVolumeClaim: {claimName: {{ .store.existingClaim }}}
    {{- end }}
    {{- with $root.Values.tls.existingSecret }}
    - name: tls
      secret:
        secretName: {{ . }}
        items: [{key: ca.crt, path: ca.crt}]
    {{- end }}
{{- end }}
