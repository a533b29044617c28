# An application with a gateway in its pod, for a cluster that the chart has installed as `rafter`.
# See docs/guides/containers.md#a-gateway-in-each-pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      # The second label lets the pod through the NetworkPolicy of the cluster.
      labels: {app: shop, rafter/gateway-of: rafter}
    spec:
      # Only the gateway mounts the key, which gives access to all data.
      securityContext: {fsGroup: 10001}
      initContainers:
        # Kubernetes 1.29 and later start such a container before the application, and stop it
        # after it. On older versions, list it under `containers`, without restartPolicy: after
        # SIGTERM, the gateway serves until its clients have gone, for up to 20 seconds.
        - name: gateway
          restartPolicy: Always
          image: REGISTRY/rafter
          args: [gateway, --endpoints, "rafter:7379", --client-listen, "127.0.0.1:6379"]
          env:
            - name: RAFTERCLI_PASSWORD
              valueFrom:
                secretKeyRef: {name: rafter-auth, key: password}
            - {name: RAFTERD_PEER__TLS_CA, value: /tls/ca.crt}
            - {name: RAFTERD_PEER__TLS_CERTIFICATE, value: /tls/tls.crt}
            - {name: RAFTERD_PEER__TLS_KEY, value: /tls/tls.key}
          # The application starts once the gateway serves.
          startupProbe:
            httpGet: {path: /readyz, port: 9379}
            periodSeconds: 1
            failureThreshold: 3600
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          volumeMounts:
            - {name: gateway-tls, mountPath: /tls, readOnly: true}
      containers:
        - name: shop
          image: REGISTRY/shop
          env:
            - {name: REDIS_URL, value: "redis://127.0.0.1:6379"}
      volumes:
        - name: gateway-tls
          secret: {secretName: rafter-gateway-tls, defaultMode: 0440}
