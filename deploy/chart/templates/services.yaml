apiVersion: v1
kind: Service
metadata:
  name: {{ include "rafter.name" . }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  selector: {{- include "rafter.selector" . | nindent 4 }}
  sessionAffinity: {{ .Values.sessionAffinity | default "ClientIP" }}
  ports:
    - {name: client, port: 7379}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rafter.name" . }}-peers
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Pods must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "rafter.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7379}
    - {name: peer, port: 17379}
    - {name: http, port: 9379}
