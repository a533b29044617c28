{{- if include "rafter.generatesTls" . }}
{{- $name := print (include "rafter.name" .) "-peer-tls" }}
{{- $data := get (lookup "v1" "Secret" .Release.Namespace $name) "data" }}
{{- $gatewayName := print (include "rafter.name" .) "-gateway-tls" }}
{{- $gatewayData := get (lookup "v1" "Secret" .Release.Namespace $gatewayName) "data" }}
{{- if not $data }}
{{- /* The pods share it, so it names every node ID that scaling can lead to. IDs are not reused. */}}
{{- $ids := list }}
{{- range untilStep 1 1000 1 }}
{{- $ids = append $ids (print "node-" .) }}
{{- end }}
{{- $authority := genCA (print $name "-ca") 3650 }}
{{- $pair := genSignedCert $name nil $ids 3650 $authority }}
{{- $data = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $pair.Cert) "tls.key" (b64enc $pair.Key) }}
{{- $pair = genSignedCert "node-gateway" nil (list "node-gateway") 3650 $authority }}
{{- $gatewayData = dict "ca.crt" (b64enc $authority.Cert) "tls.crt" (b64enc $pair.Cert) "tls.key" (b64enc $pair.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
type: kubernetes.io/tls
# Rendered without a cluster, the certificate is new each time. Kubernetes must refuse that one, or
# the next pod to restart could not connect to the others.
immutable: true
data: {{ toJson $data }}
{{- with $gatewayData }}
---
# For the gateways in the pods of applications. Its key gives access to all data.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $gatewayName }}
  labels: {{- include "rafter.labels" $ | nindent 4 }}
type: kubernetes.io/tls
immutable: true
data: {{ toJson . }}
{{- end }}
{{- end }}
