# The snapshot class `lockstep`, and its sidecar. Apply it after kubernetes.yaml, in a cluster that has the snapshot controller and its CRDs.
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: lockstep}
driver: csi.lockstep.dev
deletionPolicy: Delete
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: csi-snapshotter, namespace: lockstep}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: lockstep-csi-snapshotter}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: lockstep-csi-snapshotter}
subjects: [{kind: ServiceAccount, name: csi-snapshotter, namespace: lockstep}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: csi-snapshotter, namespace: lockstep}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: leader-election}
subjects: [{kind: ServiceAccount, name: csi-snapshotter, namespace: lockstep}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: lockstep-csi-snapshotter}
rules:
  - {apiGroups: [""], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotclasses], verbs: [get, list, watch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents], verbs: [get, list, watch, update, patch]}
  - {apiGroups: [snapshot.storage.k8s.io], resources: [volumesnapshotcontents/status], verbs: [update, patch]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-snapshotter, namespace: lockstep}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxUnavailable: 1, maxSurge: 0}}
  selector: {matchLabels: {app: csi-snapshotter}}
  template:
    metadata: {labels: {app: csi-snapshotter}}
    spec:
      serviceAccountName: csi-snapshotter
      priorityClassName: system-cluster-critical
      nodeSelector: {csi.lockstep.dev/host: "true"}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: csi-snapshotter}}}
      volumes:
        - name: socket
          hostPath: {path: /var/lib/kubelet/plugins/csi.lockstep.dev, type: Directory}
      containers:
        - name: snapshotter
          image: registry.k8s.io/sig-storage/csi-snapshotter:v8.3.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=3m]
          securityContext: {runAsUser: 0, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: socket, mountPath: /csi}]
