{{- if .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "rafter.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "rafter.selector" . | nindent 14 }}
    - from:
        - podSelector:
            matchLabels:
              rafter/gateway-of: {{ include "rafter.name" . }}
      ports:
        - {port: 17379, endPort: 17442}
    - ports:
        # The client port, and one for each of up to 64 shards.
        - {port: 7379, endPort: 7443}
        - {port: 9379}
        {{- with dig "client" "sentinel_port" 0 .Values.config }}
        - {port: {{ . }}}
        {{- end }}
{{- end }}
