---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "mynet"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "ledger"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: node
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: exchange}
        - {protocol: TCP, port: p2p}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
      ports:
        - {protocol: TCP, port: health}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: operator
      ports:
        - {protocol: TCP, port: remote}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
        - podSelector: {}
      ports:
        - {protocol: TCP, port: rpc}
    - from:
        - namespaceSelector: {}
      ports:
        - {protocol: TCP, port: health}
    - ports:
      - port: 9000
        protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
    - to:
      - ipBlock:
          cidr: 10.1.2.3/32
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: mynet-verify
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "ledger"
      app.kubernetes.io/instance: "mynet"
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [test, operator]}
  policyTypes:
    - Ingress
    - Egress
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: rpc}
        - {protocol: TCP, port: health}
        - {protocol: TCP, port: remote}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: mynet-validators
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  minAvailable: 3
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels:
      app.kubernetes.io/name: "ledger"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: node
    matchExpressions:
      - key: apps.kubernetes.io/pod-index
        operator: In
        values:
          - "0"
          - "1"
          - "2"
          - "3"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: "mynet"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
  annotations:
    iam.example.org/role: quorum
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: mynet-env
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
type: Opaque
stringData:
  API_TOKEN: s3cret
  RETRIES: "3"
---
apiVersion: v1
kind: Secret
metadata:
  name: "mynet-join"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
type: Opaque
data:
  "join-secret": "c2VjcmV0"
---
apiVersion: v1
kind: Secret
metadata:
  name: "mynet-operator"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
type: Opaque
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: mynet-spec
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
data:
  quorumkit.yaml: |
    format: 1
    name: "true"
    runtime: kubernetes
    chain_id: 1337
    nodes:
      validators: 4
      observers: 0
    consensus:
      kind: clique
      period: 1
      epoch: 30000
    engine:
      kind: geth
      version: "1.13.15"
      cache: 128
      verbosity: 4
      client_arguments: ["--txpool.globalslots=20000","--rpc.gascap=0"]
    genesis:
      gas_limit: 30000000
      node_balance: 1000000000000000000000
    rpc: {"dangerous_modules":["debug"],"http":{"modules":["eth","net","web3","txpool","debug"],"origins":["https://app.example"]},"path_prefixes":["/ws"],"ws":{"enabled":true,"modules":["eth","net"],"origins":["*"]}}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-0-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: mynet-0
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-1-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: mynet-1
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-2-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: mynet-2
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-3-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: mynet-3
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    app.kubernetes.io/component: node
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
    - {name: health, port: 9545, targetPort: health}
    - {name: exchange, port: 9546, targetPort: exchange}
    - {name: p2p, port: 30303, targetPort: p2p}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-rpc
  labels:
    app.kubernetes.io/component: rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    expose: internal
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: LoadBalancer
  sessionAffinity: ClientIP
  externalTrafficPolicy: Local
  loadBalancerClass: "example.org/internal"
  loadBalancerSourceRanges:
    - 10.0.0.0/8
  selector:
    app.kubernetes.io/name: "ledger"
    app.kubernetes.io/instance: "mynet"
    app.kubernetes.io/component: node
  ports:
    - name: rpc
      port: 8545
      targetPort: rpc
      nodePort: 30545
    - name: ws
      port: 8546
      targetPort: rpc
      nodePort: 30546
    - name: audit
      port: 9000
      targetPort: 9000
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "mynet"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
    quorumkit.org/validators: "4"
    quorumkit.org/consensus: "clique"
  annotations:
    example.org/owner: ledger-team
    quorumkit.org/caution: 'joinSecret.existingSecret: set it, or each render has another
      join secret'
spec:
  serviceName: mynet-peers
  replicas: 4
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: OnDelete
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: "ledger"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: mynet
        app.kubernetes.io/name: ledger
        example.org/audited: "true"
        example.org/cost-centre: "4711"
        team: ledger
      annotations:
        kubectl.kubernetes.io/default-container: node
        prometheus.io/port: "9545"
        prometheus.io/scrape: "true"
        quorumkit.org/spec: ccbb7ebf0c9b6c88
    spec:
      automountServiceAccountToken: false
      serviceAccountName: "mynet"
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
      schedulerName: "binpacker"
      dnsPolicy: ClusterFirst
      dnsConfig:
        options:
        - name: ndots
          value: "2"
      hostAliases:
        - hostnames:
          - vault.example
          ip: 10.1.2.3
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - command:
          - sh
          - -c
          - "true"
          env:
          - name: RELEASE
            value: mynet
          image: busybox:1.36
          name: wait
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
      containers:
        - name: node
          image: "quorumkit/node:0.4.0.dev0-geth1.13.15"
          imagePullPolicy: Never
          args: [/node, --exchange]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORUMKIT_NODE_NAME
              value: $(POD_NAME)
            - name: QUORUMKIT_SPEC
              value: /etc/quorumkit/quorumkit.yaml
            - name: QUORUMKIT_JOIN_SECRET_FILE
              value: /etc/quorumkit-join/secret
            - name: QUORUMKIT_PEER_PREFIX
              value: mynet-
            - name: QUORUMKIT_PEER_SUFFIX
              value: .mynet-peers
            - name: QUORUMKIT_FIRST_INDEX
              value: "0"
            - name: QUORUMKIT_EXCHANGE_BIND
              value: 0.0.0.0:9546
            - name: QUORUMKIT_P2P_BIND
              value: 0.0.0.0:30303
            - name: QUORUMKIT_REMOTE
              value: 0.0.0.0:9547
            - name: QUORUMKIT_REMOTE_KEY_FILE
              value: /etc/quorumkit-operator/key
            - name: QUORUMKIT_RPC_BIND
              value: 0.0.0.0:8545
            - name: QUORUMKIT_RPC_URL
              value: http://$(POD_NAME).mynet-peers.default.svc:8545
            - name: QUORUMKIT_RPC_NAMES
              value: localhost,mynet-rpc,mynet-rpc.default,mynet-rpc.default.svc,mynet-rpc.default.svc.cluster.local,$(POD_NAME)-rpc,$(POD_NAME)-rpc.default,$(POD_NAME)-rpc.default.svc,$(POD_NAME)-rpc.default.svc.cluster.local,$(POD_NAME).mynet-peers,$(POD_NAME).mynet-peers.default,$(POD_NAME).mynet-peers.default.svc,$(POD_NAME).mynet-peers.default.svc.cluster.local,rpc.example,ws.example
            - name: API_TOKEN
              valueFrom:
                secretKeyRef:
                  key: API_TOKEN
                  name: mynet-env
            - name: RETRIES
              valueFrom:
                secretKeyRef:
                  key: RETRIES
                  name: mynet-env
            - name: TZ
              value: UTC
            - name: GOMEMLIMIT
              value: "900000000"
            - name: QUORUMKIT_HEALTH
              value: 0.0.0.0:9545
          envFrom:
            - secretRef:
                name: 'mynet-more'
          ports:
            - name: rpc
              containerPort: 8545
            - name: health
              containerPort: 9545
            - name: remote
              containerPort: 9547
            - name: exchange
              containerPort: 9546
            - name: p2p
              containerPort: 30303
            - containerPort: 6060
              name: pprof
          startupProbe:
            httpGet:
              path: /startz
              port: health
            failureThreshold: 1800
            periodSeconds: 1
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            failureThreshold: 3
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            limits:
              memory: 1536Mi
            requests:
              cpu: 100m
              memory: 384Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /node
            - name: spec
              mountPath: /etc/quorumkit
              readOnly: true
            - name: join
              mountPath: /etc/quorumkit-join
              readOnly: true
            - name: operator
              mountPath: /etc/quorumkit-operator/key
              subPathExpr: $(POD_NAME)
              readOnly: true
            - name: tmp
              mountPath: /tmp
            - mountPath: /audit
              name: audit
              readOnly: true
        - command:
          - tail
          - -F
          - /node/.state/audit
          image: busybox:1.36
          name: audit
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
          - mountPath: /audit
            name: audit
      volumes:
        - name: spec
          configMap:
            name: mynet-spec
        - name: join
          secret:
            secretName: "mynet-join"
            defaultMode: 0440
            items:
              - key: "join-secret"
                path: secret
        - name: operator
          secret:
            secretName: "mynet-operator"
            defaultMode: 0440
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
        - emptyDir: {}
          name: audit
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "ledger"
                    app.kubernetes.io/instance: "mynet"
                    app.kubernetes.io/component: node
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "ledger"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: "ledger"
          app.kubernetes.io/instance: "mynet"
          quorumkit.org/validators: "4"
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: ""
        selector:
          matchLabels:
            disk: fast
        resources:
          requests:
            storage: "10Gi"
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: mynet-rpc
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
spec:
  ingressClassName: "nginx"
  tls:
    - hosts:
      - rpc.example
      - ws.example
      secretName: rpc-tls
  rules:
    - host: "rpc.example"
      http:
        paths:
          - path: "/"
            pathType: Prefix
            backend:
              service:
                name: mynet-rpc
                port:
                  name: rpc
    - host: "ws.example"
      http:
        paths:
          - path: "/ws"
            pathType: Exact
            backend:
              service:
                name: mynet-rpc
                port:
                  name: rpc
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: "mynet"
  namespace: "monitoring"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  namespaceSelector:
    matchNames: ["default"]
  selector:
    matchLabels:
      app.kubernetes.io/name: "ledger"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: peers
  endpoints:
    - port: health
      path: /metrics
      interval: 15s
      scrapeTimeout: 10s
      relabelings:
        - replacement: eu
          targetLabel: cluster
      metricRelabelings:
        - action: labeldrop
          regex: role
---
apiVersion: v1
kind: Pod
metadata:
  name: mynet-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: ledger
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    example.org/audited: "true"
    example.org/cost-centre: "4711"
    helm.sh/chart: quorumkit-0.4.0-dev0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    sidecar.istio.io/inject: "false"
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  schedulerName: "binpacker"
  dnsPolicy: ClusterFirst
  dnsConfig:
    options:
    - name: ndots
      value: "2"
  hostAliases:
    - hostnames:
      - vault.example
      ip: 10.1.2.3
  securityContext:
    fsGroup: 10001
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 10001
    runAsNonRoot: true
    runAsUser: 10001
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: verify
      image: "quorumkit/node:0.4.0.dev0-geth1.13.15"
      imagePullPolicy: Never
      command: [quorumkit, verify, --timeout, "120"]
      args:
        - --rpc=http://mynet-0.mynet-peers:8545
        - --rpc=http://mynet-1.mynet-peers:8545
        - --rpc=http://mynet-2.mynet-peers:8545
        - --rpc=http://mynet-3.mynet-peers:8545
      resources:
        limits:
          memory: 256Mi
        requests:
          cpu: 50m
          memory: 64Mi
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
