# The workers of the space `notes`, for the cluster in kubernetes.yaml. See docs/workers.md for the commands.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: notes-worker
spec:
  replicas: 2 # each ask is leased to one worker at a time, so any number will do
  selector:
    matchLabels: {app: notes-worker}
  template:
    metadata:
      labels: {app: notes-worker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # their variables would share the prefix MOOT_ with settings
      shareProcessNamespace: true # PID 1 then reaps the subprocesses of a crashed process
      terminationGracePeriodSeconds: 35 # on SIGTERM, running functions have 25 s to finish
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker # it listens on no port, so it has no probes
          image: notes-worker
          # With several processes, the worker itself replaces one that is killed. Kubernetes would wait up to five minutes.
          args: [worker, ., --space, notes, --context, /run/secrets/moot/worker.toml, --processes, "2"]
          envFrom:
            - secretRef: {name: notes-worker-env, optional: true}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: token, mountPath: /run/secrets/moot, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: token
          secret: {secretName: notes-worker, defaultMode: 0440}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
