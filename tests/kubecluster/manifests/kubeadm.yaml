# Continues the ClusterConfiguration of docs/machines/kubeadm.md with what the nodes of the test need.
kubernetesVersion: {version}
imageRepository: {repository}
# There is no load balancer. The other nodes use this address only while they join.
controlPlaneEndpoint: {address}:6443
dns: { disabled: true }
proxy: { disabled: true }
controllerManager:
  extraArgs:
    # The default is below /usr, which a node shares with the machine.
    - { name: flex-volume-plugin-dir, value: /var/lib/volume-plugins }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint:
  advertiseAddress: {address}
nodeRegistration:
  imagePullPolicy: Never
  ignorePreflightErrors: [{ignored}]
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
volumePluginDir: /var/lib/volume-plugins
imageGCHighThresholdPercent: 100
evictionHard:
  nodefs.available: 1%
  imagefs.available: 1%
