---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: bank-dashboard
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    grafana_dashboard: "1"
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
    release: prometheus
spec:
  groups:
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: "bank"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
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
