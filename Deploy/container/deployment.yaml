# An application with a mesh sidecar, for Kubernetes 1.30 or later. It is shop/web in the domain, accepts shop/client, and
# calls shop/db. The Pods meet the Restricted Pod Security Standard. See docs/guides/containers.md.
#
#   kubectl create secret generic mesh-token --from-file=secrets/mesh/mesh-token
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  # The application listens on loopback, where the kubelet's TCP and HTTP probes can't reach it.
  # Give it an exec readiness probe, or set this to the time that it needs to start.
  minReadySeconds: 5
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 55
      securityContext:
        runAsNonRoot: true
        # Lets the sidecar read the Secret.
        fsGroup: 7400
        seccompProfile: {type: RuntimeDefault}
      # The first --call is at 127.0.0.2, the second at 127.0.0.3, and so on.
      hostAliases:
        - {ip: 127.0.0.2, hostnames: [db]}
      initContainers:
        - name: mesh
          image: registry.example/mesh
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          args: [
            --name, shop/web, --serve, "8080", --accept, client, --call, "db:5432",
            --metrics-port, "9464", --records-kept, 8MiB]
          ports:
            - {name: mesh-metrics, containerPort: 9464}
          startupProbe:
            exec: {command: [mesh-launch, --ready]}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            exec: {command: [mesh-launch, --ready]}
            periodSeconds: 10
            timeoutSeconds: 5
          lifecycle:
            # Sends new callers elsewhere. The application's own calls work until it has exited.
            preStop:
              exec: {command: [mesh-launch, --withdraw]}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: mesh, mountPath: /mesh}
            - {name: mesh-token, mountPath: /run/secrets/mesh, readOnly: true}
          env:
            - {name: MESH_JOIN_FILE, value: /run/secrets/mesh/mesh-token}
      containers:
        # Your application. It listens on 127.0.0.1:8080, and connects to db:5432.
        - name: app
          image: registry.example/web
          imagePullPolicy: IfNotPresent
          lifecycle:
            # Delays the application's SIGTERM until its callers' connections have ended, for at most 25 s.
            preStop:
              httpGet: {port: 9464, path: /drained}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      volumes:
        - name: mesh
          emptyDir: {medium: Memory}
        - name: mesh-token
          secret: {secretName: mesh-token, defaultMode: 0440}
