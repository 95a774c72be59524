# A pod that appends the time of each of its starts to a file on a replicated volume.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: example}
spec:
  storageClassName: lockstep
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Pod
metadata: {name: example}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: example
      image: busybox:1
      command: [sh, -c, "date >>/data/starts && sync /data/starts && cat /data/starts && sleep 86400"]
      volumeMounts: [{name: data, mountPath: /data}]
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: example}
