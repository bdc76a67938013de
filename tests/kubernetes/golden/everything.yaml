---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bank-dashboard
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: dashboard
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - from:
        - podSelector: {}
      ports:
        - {protocol: TCP, port: page}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: rpc}
        - {protocol: TCP, port: health}
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "bank"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: node
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
      ports:
        - {protocol: TCP, port: exchange}
        - {protocol: TCP, port: p2p}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
      ports:
        - {protocol: TCP, port: health}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: operator
      ports:
        - {protocol: TCP, port: remote}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: apps
      ports:
        - {protocol: TCP, port: rpc}
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
    - ports:
        - {protocol: UDP, port: 53}
        - {protocol: TCP, port: 53}
        - {protocol: UDP, port: 5353}
        - {protocol: TCP, port: 5353}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bank-verify
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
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
              app.kubernetes.io/name: "quorumkit"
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
  name: bank-validators
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  minAvailable: 3
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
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
          - "4"
---
apiVersion: v1
kind: Secret
metadata:
  name: "bank-join"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
type: Opaque
data:
  "join-secret": "c2VjcmV0"
---
apiVersion: v1
kind: Secret
metadata:
  name: "bank-operator"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
type: Opaque
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: bank-spec
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
data:
  quorumkit.yaml: |
    format: 1
    name: "bank-of-examples"
    runtime: kubernetes
    chain_id: 20261124
    nodes:
      validators: 5
      observers: 0
    consensus:
      kind: clique
      period: 5
      epoch: 1000
    engine:
      kind: geth
      version: "1.13.15"
      state: pruned
      cache: 512
    genesis:
      gas_limit: 100000000
      node_balance: 0
      alloc:
        "0x00000000000000000000000000000000000000aa": 1000000000000000000000000000
        "0x00000000000000000000000000000000000000bb": {"balance":"1 ether","code":"0x6001","storage":{"0x01":"0x02"}}
      predeploys: ["multicall3"]
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: bank-dashboard
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    grafana_dashboard: "1"
    helm.sh/chart: quorumkit-0.3.0-dev0
  annotations:
    grafana_folder: Ledgers
data:
  quorumkit.json: |
---
apiVersion: v1
kind: Service
metadata:
  name: bank-dashboard
  labels:
    app.kubernetes.io/component: dashboard
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    app.kubernetes.io/component: dashboard
  ports:
    - {name: page, port: 4545, targetPort: page}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-0-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: bank-0
  ports:
    - {name: rpc, port: 80, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-1-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: bank-1
  ports:
    - {name: rpc, port: 80, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-2-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: bank-2
  ports:
    - {name: rpc, port: 80, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-3-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: bank-3
  ports:
    - {name: rpc, port: 80, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-4-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: bank-4
  ports:
    - {name: rpc, port: 80, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: bank-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "quorumkit"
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
  name: bank-rpc
  labels:
    app.kubernetes.io/component: rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
  annotations:
    service.example/internal: "true"
spec:
  type: LoadBalancer
  sessionAffinity: None
  externalTrafficPolicy: Cluster
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    app.kubernetes.io/component: node
  ports:
    - name: rpc
      port: 80
      targetPort: rpc
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bank-dashboard
  labels:
    app.kubernetes.io/component: dashboard
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: dashboard
  template:
    metadata:
      labels:
        app.kubernetes.io/component: dashboard
        app.kubernetes.io/instance: mynet
        app.kubernetes.io/name: quorumkit
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
      priorityClassName: "system-cluster-critical"
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          operator: Equal
          value: quorum
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: dashboard
          image: "registry.example/quorumkit/node@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: IfNotPresent
          command: [quorumkit, dashboard]
          args:
            - --address=0.0.0.0
            - --port=4545
            - --names=bank-dashboard,bank-dashboard.default,bank-dashboard.default.svc,bank-dashboard.default.svc.cluster.local,look.example
            - --rpc=http://bank-0.bank-peers:8545
            - --health=http://bank-0.bank-peers:9545
            - --rpc=http://bank-1.bank-peers:8545
            - --health=http://bank-1.bank-peers:9545
            - --rpc=http://bank-2.bank-peers:8545
            - --health=http://bank-2.bank-peers:9545
            - --rpc=http://bank-3.bank-peers:8545
            - --health=http://bank-3.bank-peers:9545
            - --rpc=http://bank-4.bank-peers:8545
            - --health=http://bank-4.bank-peers:9545
          ports:
            - name: page
              containerPort: 4545
          readinessProbe:
            httpGet:
              path: /
              port: page
          livenessProbe:
            httpGet:
              path: /
              port: page
            periodSeconds: 30
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 20m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "bank"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
    quorumkit.org/validators: "5"
    quorumkit.org/consensus: "clique"
  annotations:
    quorumkit.org/caution: 'joinSecret.existingSecret: set it, or each render has another
      join secret'
spec:
  serviceName: bank-peers
  replicas: 5
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: OnDelete
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: mynet
        app.kubernetes.io/name: quorumkit
        team: ledger
      annotations:
        example/annotation: "1"
        kubectl.kubernetes.io/default-container: node
        quorumkit.org/spec: 438ca1dbd046aac7
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
      imagePullSecrets:
        - name: registry
      priorityClassName: "system-cluster-critical"
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          operator: Equal
          value: quorum
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node
          image: "registry.example/quorumkit/node@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
          imagePullPolicy: IfNotPresent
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
              value: bank-
            - name: QUORUMKIT_PEER_SUFFIX
              value: .bank-peers
            - name: QUORUMKIT_FIRST_INDEX
              value: "0"
            - name: QUORUMKIT_EXCHANGE_BIND
              value: 0.0.0.0:9546
            - name: QUORUMKIT_P2P_BIND
              value: 0.0.0.0:30303
            - name: QUORUMKIT_HEALTH
              value: 0.0.0.0:9545
            - name: QUORUMKIT_REMOTE
              value: 0.0.0.0:9547
            - name: QUORUMKIT_REMOTE_KEY_FILE
              value: /etc/quorumkit-operator/key
            - name: QUORUMKIT_RPC_BIND
              value: 0.0.0.0:8545
            - name: QUORUMKIT_RPC_URL
              value: http://$(POD_NAME).bank-peers.default.svc:8545
            - name: QUORUMKIT_RPC_NAMES
              value: localhost,bank-rpc,bank-rpc.default,bank-rpc.default.svc,bank-rpc.default.svc.cluster.local,$(POD_NAME)-rpc,$(POD_NAME)-rpc.default,$(POD_NAME)-rpc.default.svc,$(POD_NAME)-rpc.default.svc.cluster.local,$(POD_NAME).bank-peers,$(POD_NAME).bank-peers.default,$(POD_NAME).bank-peers.default.svc,$(POD_NAME).bank-peers.default.svc.cluster.local,quorum.example,$(POD_NAME).quorum.example,rpc.example
            - name: TZ
              value: UTC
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
      volumes:
        - name: spec
          configMap:
            name: bank-spec
        - name: join
          secret:
            secretName: "bank-join"
            defaultMode: 0440
            items:
              - key: "join-secret"
                path: secret
        - name: operator
          secret:
            secretName: "bank-operator"
            defaultMode: 0440
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "quorumkit"
                    app.kubernetes.io/instance: "mynet"
                    app.kubernetes.io/component: node
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: "quorumkit"
              app.kubernetes.io/instance: "mynet"
              app.kubernetes.io/component: node
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: "quorumkit"
          app.kubernetes.io/instance: "mynet"
          quorumkit.org/validators: "5"
        annotations:
          backup.example/daily: "true"
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: "fast"
        resources:
          requests:
            storage: "100Gi"
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-rpc
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "quorum-tls"
      hosts: ["quorum.example"]
  rules:
    - host: "quorum.example"
      http:
        paths:
          - path: "/"
            pathType: Prefix
            backend:
              service:
                name: bank-rpc
                port:
                  name: rpc
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-0-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "bank-0-rpc-tls"
      hosts: ["bank-0.quorum.example"]
  rules:
    - host: "bank-0.quorum.example"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: bank-0-rpc
                port:
                  name: rpc
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-1-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
  annotations:
    ingress.example/auth-secret: second-bank
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "bank-1-rpc-tls"
      hosts: ["bank-1.quorum.example"]
  rules:
    - host: "bank-1.quorum.example"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: bank-1-rpc
                port:
                  name: rpc
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-2-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "bank-2-rpc-tls"
      hosts: ["bank-2.quorum.example"]
  rules:
    - host: "bank-2.quorum.example"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: bank-2-rpc
                port:
                  name: rpc
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-3-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "bank-3-rpc-tls"
      hosts: ["bank-3.quorum.example"]
  rules:
    - host: "bank-3.quorum.example"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: bank-3-rpc
                port:
                  name: rpc
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: bank-4-rpc
  labels:
    app.kubernetes.io/component: node-rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
spec:
  ingressClassName: "nginx"
  tls:
    - secretName: "bank-4-rpc-tls"
      hosts: ["bank-4.quorum.example"]
  rules:
    - host: "bank-4.quorum.example"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: bank-4-rpc
                port:
                  name: rpc
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: "bank"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
    release: prometheus
spec:
  groups:
  
        - alert: QuorumkitFork
          expr: |
            max by (network) (quorumkit_checkpoint_hash) != min by (network) (quorumkit_checkpoint_hash)
              and on (network) max by (network) (quorumkit_checkpoint_number) == min by (network) (quorumkit_checkpoint_number)
              unless on (network) quorumkit_build_info{consensus="clique"}
          labels: {severity: critical}
          annotations:
            summary: 'nodes of {{ $labels.network }} have different blocks at one height'
            description: Stop sending to it, and compare the nodes' blocks at their last common hundred.
  
        - alert: QuorumkitTooFewPeers
          expr: (quorumkit_peers{role="validator"} + 1) < quorumkit_quorum{role="validator"}
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} reaches too few others for blocks to go on'
            description: With itself it counts {{ $value }} nodes. Look at the network between them, and at who is down.
  
        - alert: QuorumkitValidatorMissesTurns
          expr: max by (network, of) (increase(quorumkit_missed_turns_total[10m])) > 2
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.of }} of {{ $labels.network }} does not propose blocks when it is its turn'
            description: Each turn that it misses costs the network some seconds. It is down, slow or cut off.
  
        - alert: QuorumkitProposalRejected
          expr: increase(quorumkit_rejected_proposals_total[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} voted against a proposed block'
            description: A proposer's clock or client is wrong, or it misbehaves. `quorumkit status --json` has the reason (`rejected_because`).
  
        - alert: QuorumkitNodeNotReady
          expr: quorumkit_node_ready == 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} has been out of sync with its peers for 5 minutes'
            description: '`quorumkit status` says why.'
  
        - alert: QuorumkitNodeGone
          expr: quorumkit_node_ready offset 10m unless on (network, node) quorumkit_node_ready
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} reports nothing any more'
            description: Its node program does not run, or cannot be reached.
  
        - alert: QuorumkitNodeBehind
          expr: max by (network) (quorumkit_block_number) - on (network) group_right () quorumkit_block_number > 20
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} is {{ $value }} blocks behind'
            description: It does not catch up. Look at its log, its disk and its processor.
  
        - alert: QuorumkitPrivateContractStopped
          expr: quorumkit_stopped_private_contracts
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: 'a private contract of {{ $labels.network }} is stopped on {{ $labels.node }}'
            description: Its state at block {{ $value }} differs from another party's. `quorumkit check` names the contract and the party.
  
        - alert: QuorumkitPrivateTransactionsBehind
          expr: quorumkit_block_number - quorumkit_private_block > 20
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'private transactions of {{ $labels.node }} of {{ $labels.network }} are {{ $value }} blocks behind'
            description: Calls of private contracts read old values there. `quorumkit status` says why.
  
        - alert: QuorumkitPrivateTransactionsIncomplete
          expr: quorumkit_private_catching_up + quorumkit_private_not_compared > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.node }} of {{ $labels.network }} may lack private transactions'
            description: It still fetches them from other members, or cannot compare with a member. `quorumkit status` says why.
  
        - alert: QuorumkitClientRestarts
          expr: increase(quorumkit_client_restarts_total[15m]) > 3
          labels: {severity: warning}
          annotations:
            summary: 'the client of {{ $labels.node }} of {{ $labels.network }} keeps exiting'
            description: '`quorumkit status` shows its last error.'
  
        - alert: QuorumkitDiskFills
          expr: |
            quorumkit_disk_days_left < 14 or (
              predict_linear(quorumkit_disk_free_bytes[1d], 14 * 24 * 3600) < 0
                and quorumkit_disk_free_bytes < 0.25 * quorumkit_disk_size_bytes
            )
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: 'the disk of {{ $labels.node }} of {{ $labels.network }} is full within two weeks'
            description: A client ends itself when little room is left. Enlarge the disk (docs/how-to/disks.md).
  
        - alert: QuorumkitClockOff
          expr: abs(quorumkit_clock_seconds - timestamp(quorumkit_clock_seconds)) > 5
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: 'a clock in {{ $labels.network }} is off by {{ $value | humanizeDuration }}'
            description: That of {{ $labels.instance }}, against Prometheus' own. Have both follow NTP.
  
        - alert: QuorumkitCertificateEnds
          expr: |
            (quorumkit_certificate_expiry_timestamp_seconds or quorumkit_rpc_certificate_expiry_timestamp_seconds)
              - time() < 14 * 24 * 3600
          labels: {severity: warning}
          annotations:
            summary: 'a certificate of {{ $labels.node }} of {{ $labels.network }} ends in {{ $value | humanizeDuration }}'
            description: Put the new one in its place before others refuse it. That of the exchange needs a restart.
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: "bank"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: "quorumkit"
      app.kubernetes.io/instance: "mynet"
      app.kubernetes.io/component: peers
  endpoints:
    - port: health
      path: /metrics
      interval: 15s
---
apiVersion: v1
kind: Pod
metadata:
  name: bank-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.3.0.dev0-geth1.17.11
    helm.sh/chart: quorumkit-0.3.0-dev0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets:
    - name: registry
  priorityClassName: "system-cluster-critical"
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - effect: NoSchedule
      key: dedicated
      operator: Equal
      value: quorum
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
      image: "registry.example/quorumkit/node@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
      imagePullPolicy: IfNotPresent
      command: [quorumkit, verify, --timeout, "120"]
      args:
        - --rpc=http://bank-0.bank-peers:8545
        - --rpc=http://bank-1.bank-peers:8545
        - --rpc=http://bank-2.bank-peers:8545
        - --rpc=http://bank-3.bank-peers:8545
        - --rpc=http://bank-4.bank-peers:8545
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
