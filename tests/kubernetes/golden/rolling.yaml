---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "mynet"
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
        - podSelector: {}
      ports:
        - {protocol: TCP, port: rpc}
    - from:
        - namespaceSelector: {}
      ports:
        - {protocol: TCP, port: health}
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
  name: mynet-verify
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
  name: mynet-validators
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
---
apiVersion: v1
kind: Secret
metadata:
  name: "mynet-operator"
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
  name: mynet-spec
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
data:
  quorumkit.yaml: |
    format: 1
    name: "mynet"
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
    genesis:
      gas_limit: 30000000
      node_balance: 1000000000000000000000
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-0-rpc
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
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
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
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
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
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    statefulset.kubernetes.io/pod-name: mynet-3
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-4-rpc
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
    statefulset.kubernetes.io/pod-name: mynet-4
  ports:
    - {name: rpc, port: 8545, targetPort: rpc}
---
apiVersion: v1
kind: Service
metadata:
  name: mynet-5-rpc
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
    statefulset.kubernetes.io/pod-name: mynet-5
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
  name: mynet-rpc
  labels:
    app.kubernetes.io/component: rpc
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
spec:
  type: ClusterIP
  sessionAffinity: ClientIP
  selector:
    app.kubernetes.io/name: "quorumkit"
    app.kubernetes.io/instance: "mynet"
    app.kubernetes.io/component: node
  ports:
    - name: rpc
      port: 8545
      targetPort: rpc
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "mynet"
  labels:
    app.kubernetes.io/instance: mynet
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: quorumkit
    app.kubernetes.io/version: 0.4.0.dev0-geth1.17.12
    helm.sh/chart: quorumkit-0.4.0-dev0
    quorumkit.org/validators: "4"
    quorumkit.org/consensus: "clique"
spec:
  serviceName: mynet-peers
  replicas: 6
  podManagementPolicy: Parallel
  minReadySeconds: 30
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 2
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
      annotations:
        kubectl.kubernetes.io/default-container: node
        quorumkit.org/spec: 49b35fc1336b7a2a
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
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
            - name: QUORUMKIT_HEALTH
              value: 0.0.0.0:9545
            - name: QUORUMKIT_REMOTE
              value: 0.0.0.0:9547
            - name: QUORUMKIT_REMOTE_KEY_FILE
              value: /etc/quorumkit-operator/key
            - name: QUORUMKIT_RPC_BIND
              value: 0.0.0.0:8545
            - name: QUORUMKIT_RPC_URL
              value: http://$(POD_NAME).mynet-peers.default.svc:8545
            - name: QUORUMKIT_RPC_NAMES
              value: localhost,mynet-rpc,mynet-rpc.default,mynet-rpc.default.svc,mynet-rpc.default.svc.cluster.local,$(POD_NAME)-rpc,$(POD_NAME)-rpc.default,$(POD_NAME)-rpc.default.svc,$(POD_NAME)-rpc.default.svc.cluster.local,$(POD_NAME).mynet-peers,$(POD_NAME).mynet-peers.default,$(POD_NAME).mynet-peers.default.svc,$(POD_NAME).mynet-peers.default.svc.cluster.local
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
            name: mynet-spec
        - name: join
          secret:
            secretName: "my-join-secret"
            defaultMode: 0440
            items:
              - key: "secret"
                path: secret
        - name: operator
          secret:
            secretName: "mynet-operator"
            defaultMode: 0440
        - name: tmp
          emptyDir:
            sizeLimit: 64Mi
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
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
          quorumkit.org/validators: "4"
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: "10Gi"
---
apiVersion: v1
kind: Pod
metadata:
  name: mynet-verify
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
        - --rpc=http://mynet-4.mynet-peers:8545
        - --rpc=http://mynet-5.mynet-peers:8545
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
