# A secure three-node cluster. See README.md in this directory for the commands. For a different size, change `replicas` and
# MOOT_INITIAL_NODES before the first start. That list can have at most 7 nodes, and any others join later. To scale up, use
# `kubectl scale`. To scale down, run `moot node decommission` first. README.md also explains what it takes to survive the loss
# of a zone on each version of Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: moot
  labels: {app: moot}
spec:
  clusterIP: None # gives each node its own DNS name, such as moot-0.moot
  publishNotReadyAddresses: true # nodes must resolve each other before they are ready
  selector: {app: moot}
  ports:
    - {name: clients, port: 7400}
    - {name: peers, port: 7401}
    - {name: gossip, port: 7402}
    - {name: gossip-udp, port: 7402, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: moot-clients
  labels: {app: moot}
spec:
  selector: {app: moot}
  ports:
    - {name: clients, port: 7400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: moot
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: moot}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: moot
spec: # the peer and gossip ports are open only to nodes and routers; the client port is open to all pods
  podSelector:
    matchExpressions: [{key: app, operator: In, values: [moot, moot-router]}]
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7400}]
    - from:
        - podSelector:
            matchLabels: {app: moot}
      ports: [{port: 7401}, {port: 7402}, {port: 7402, protocol: UDP}]
    - from:
        - podSelector:
            matchLabels: {app: moot-router}
      ports: [{port: 7401}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: moot
spec:
  serviceName: moot
  replicas: 3
  podManagementPolicy: Parallel # bootstrapping requires a majority of the nodes
  updateStrategy: # run kubernetes-update.sh, because a rolling update would stop a pod even while another one is down
    type: OnDelete
    rollingUpdate: null # removes the defaults of an existing StatefulSet, which Kubernetes rejects with this type
  selector:
    matchLabels: {app: moot, set: moot} # give each additional StatefulSet a different `set`
  template:
    metadata:
      labels: {app: moot, set: moot}
    spec:
      automountServiceAccountToken: false # a node never calls the Kubernetes API
      enableServiceLinks: false # their variables would share the prefix MOOT_ with settings
      shareProcessNamespace: true # as PID 1, a hung node would ignore the signal that terminates it
      terminationGracePeriodSeconds: 35 # the node serves for shutdown_delay_ms (5 s), and then transfers its leaderships
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
        # Across regions, add this if the kubelet allows it. See "Distant nodes" in README.md.
        # sysctls: [{name: net.ipv4.tcp_slow_start_after_idle, value: "0"}]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: moot}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would exclude all machines that have no zone
          labelSelector:
            matchLabels: {app: moot}
      containers:
        - name: moot
          image: moot
          env:
            - name: MOOT_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MOOT_INSTANCE_ID # a new pod joins as a new node if its old one was removed or lost its volume
              valueFrom: {fieldRef: {fieldPath: metadata.uid}}
            - name: MOOT_ADVERTISE
              value: $(MOOT_NODE_ID).moot
            - name: MOOT_INITIAL_NODES
              value: moot-0=moot-0.moot:7400:7401:7402,moot-1=moot-1.moot:7400:7401:7402,moot-2=moot-2.moot:7400:7401:7402
            - name: MOOT_SECRETS_FILE
              value: /run/secrets/moot/moot.secrets
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: MOOT_CLIENT_NAMES
              value: moot-clients,moot-clients.$(NAMESPACE),moot-clients.$(NAMESPACE).svc,moot-clients.$(NAMESPACE).svc.cluster.local
            - name: MACHINE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: ZONE # Kubernetes 1.35 and later copy this label from the machine; it is empty if the pod lacks it
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: REGION # likewise
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/region']"}}
            - name: MOOT_LABELS # pods on one machine, or in one zone or region, fail together
              value: host=$(MACHINE),zone=$(ZONE),region=$(REGION)
          ports:
            - {name: clients, containerPort: 7400}
            - {name: peers, containerPort: 7401}
            - {name: gossip, containerPort: 7402}
            - {name: gossip-udp, containerPort: 7402, protocol: UDP}
          startupProbe: # a node may replay its log before it serves
            httpGet: {path: /-/live, port: clients, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /-/live, port: clients, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # updates and drains wait until the node has caught up
            httpGet: {path: /-/ready, port: clients, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2560Mi} # see "Limit memory" in README.md
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/moot/data}
            - {name: secrets, mountPath: /run/secrets/moot, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: moot, defaultMode: 0440}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: Service
metadata:
  name: moot-routers
  labels: {app: moot-router}
spec:
  selector: {app: moot-router}
  ports:
    - {name: clients, port: 7400}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: moot-router
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: moot-router}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: moot-router
spec:
  replicas: 2 # routers are stateless, so an autoscaler may manage this number
  selector:
    matchLabels: {app: moot-router}
  template:
    metadata:
      labels: {app: moot-router}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 35 # the router serves for shutdown_delay_ms (5 s), while Services drop it
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
        # Across regions, add this if the kubelet allows it. See "Distant nodes" in README.md.
        # sysctls: [{name: net.ipv4.tcp_slow_start_after_idle, value: "0"}]
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: moot-router}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway # DoNotSchedule would exclude all machines that have no zone
          labelSelector:
            matchLabels: {app: moot-router}
      containers:
        - name: moot
          image: moot
          env:
            - name: MOOT_ROLE
              value: gateway
            - name: MOOT_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MOOT_ADVERTISE
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: MOOT_JOIN
              value: moot-0.moot:7401,moot-1.moot:7401,moot-2.moot:7401
            - name: MOOT_ROUTER_CREDENTIAL
              value: /run/secrets/moot/router.secrets
          ports:
            - {name: clients, containerPort: 7400}
            - {name: peers, containerPort: 7401}
          startupProbe: # a router opens its client port once a member has responded
            httpGet: {path: /-/live, port: clients, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /-/live, port: clients, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /-/ready, port: clients, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 2560Mi} # see "Limit memory" in README.md
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: credential, mountPath: /run/secrets/moot, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: credential
          secret: {secretName: moot-router, defaultMode: 0440}
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
