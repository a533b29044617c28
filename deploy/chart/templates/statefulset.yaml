{{- $name := include "rafter.name" . }}
{{- $host := printf "$(POD_NAME).%s-peers.%s" $name (include "rafter.domain" .) }}
{{- $generatesTls := include "rafter.generatesTls" . }}
{{- $tlsSecret := $generatesTls | empty | ternary .Values.tls.existingSecret (print $name "-peer-tls") }}
{{- $labels := include "rafter.selector" . | fromYaml }}
{{- $client := hasKey (.Values.config.client | default dict) "insecure" | ternary dict (dict "plaintext" true) }}
{{- $peer := dict }}
{{- if $generatesTls }}
{{- $peer = dict "tls_certificate" "/tls/tls.crt" "tls_key" "/tls/tls.key" "tls_ca" "/tls/ca.crt" }}
{{- /* A rolling update to or from this certificate would split the cluster. Kubernetes refuses to
change a selector, so this label prevents that even where `lookup` finds nothing. */}}
{{- $labels = set $labels "rafter/peer-tls" "generated" }}
{{- else if .Values.tls.existingSecret }}
{{- $client = dict "tls_certificate" "/tls/tls.crt" "tls_key" "/tls/tls.key" }}
{{- $peer = merge (dict "tls_ca" "/tls/ca.crt") $client }}
{{- end }}
{{- $cluster := dict "name" (print $name "." .Release.Namespace | trunc 64) }}
{{- $defaults := dict "client" $client "peer" (set $peer "announce_host" $host) "cluster" $cluster }}
{{- $stopSeconds := add 20 (dig "node" "drain_seconds" 10 .Values.config) }}
{{- /* With --reuse-values, a release of an older chart lacks this value. */}}
{{- $waitSeconds := int (ternary .Values.quorumWaitSeconds 3600 (hasKey .Values "quorumWaitSeconds")) }}
{{- $zoneFrom := include "rafter.zoneFrom" . }}
{{- $selector := dict "matchLabels" (include "rafter.selector" . | fromYaml) }}
{{- $spread := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" "labelSelector" $selector }}
{{- /* Pods may have outlived their StatefulSet. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "template" dict }}
{{- with $running | default (lookup "v1" "Pod" .Release.Namespace (print $name "-0")) }}
{{- if ne (hasKey .metadata.labels "rafter/peer-tls") (not (empty $generatesTls)) }}
{{- $keep := ternary "keep tls.existingSecret and config.peer.insecure unset" "set config.peer.insecure=true, or tls.existingSecret if the release has one" (empty $generatesTls) }}
{{- fail (printf "this upgrade changes the TLS between the pods, which needs all of them stopped. To upgrade without that, %s. To change it, run `kubectl -n %s delete statefulset %s --cascade=orphan` and `kubectl -n %s delete pod --grace-period=30 -l app.kubernetes.io/instance=%s,app.kubernetes.io/component=server`, and upgrade again. The volumes stay" $keep $.Release.Namespace $name $.Release.Namespace $.Release.Name) }}
{{- end }}
{{- end }}
{{- if lt (int .Values.replicas) 3 }}
{{- fail "replicas must be at least 3" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "rafter.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No pod is ready without a quorum, so none may wait for another to be ready.
  podManagementPolicy: Parallel
  minReadySeconds: 15
  selector:
    matchLabels: {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml $labels | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "rafter.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ add $waitSeconds $stopSeconds }}
      topologySpreadConstraints: {{ toJson (.Values.topologySpreadConstraints | default (list $spread)) }}
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
          {{- else if eq .Values.antiAffinity "preferred" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {{ toJson $term }}}
          {{- else }}
          {{- fail "antiAffinity must be required or preferred" }}
          {{- end }}
      {{- if eq $zoneFrom "nodeLabel" }}
      serviceAccountName: {{ $name }}
      initContainers:
        - name: zone
          {{- include "rafter.container" . | nindent 10 }}
          command: [python3, -c, {{ .Files.Get "files/node_zone.py" | toJson }}, /api, /tmp/zone.toml]
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: api, mountPath: /api, readOnly: true}
      {{- end }}
      containers:
        - name: rafter
          {{- include "rafter.container" . | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if eq $zoneFrom "podLabel" }}
            - name: RAFTERD_NODE__ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- else if eq $zoneFrom "nodeLabel" }}
            - {name: RAFTERD_CONFIG, value: /tmp/zone.toml}
            {{- end }}
            - name: RAFTERD_CLUSTER__PODS
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: pods}
            {{- if .Values.holdUpgrade }}
            - {name: RAFTERD_HOLD_UPGRADE, value: "true"}
            {{- end }}
            - name: RAFTERD_CLIENT__REQUIREPASS
              {{- include "rafter.password" . | nindent 14 }}
            {{- range $section, $keys := mergeOverwrite $defaults .Values.config }}
            {{- range $key, $value := $keys }}
            {{- if and (eq $key "leader_zones") (kindIs "slice" $value) }}
            {{- $value = join "," $value }}
            {{- end }}
            - name: RAFTERD_{{ upper $section }}__{{ upper $key }}
              value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
            {{- end }}
            {{- end }}
            - {name: RAFTERCLI_ENDPOINTS, value: "{{ $host }}:7379"}
            {{- include "rafter.cliEnv" . | nindent 12 }}
          ports:
            - {name: client, containerPort: 7379}
            - {name: peer, containerPort: 17379}
            - {name: http, containerPort: 9379}
          {{- if .Values.maintenance }}
          command: [sh, -c, "trap 'exit 0' TERM; sleep infinity & wait"]
          {{- else }}
          command: [rafterd]
          {{- if $waitSeconds }}
          # With Parallel, an update deletes a pod even while a lower one is not ready.
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - timeout {{ $waitSeconds }} rafter-cli node wait-safe-to-stop "$RAFTERD_PEER__ANNOUNCE_HOST"
          {{- end }}
          # After a change of its limits, a node may rewrite its logs before it opens its ports.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: {{ $stopSeconds }}
          # /livez does not depend on other pods.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ $stopSeconds }}
          {{- end }}
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if $tlsSecret }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
      {{- if eq $zoneFrom "nodeLabel" }}
        # Only the init container gets the token.
        - name: api
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
      {{- end }}
      {{- with $tlsSecret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
