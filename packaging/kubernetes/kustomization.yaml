# A base for your own kustomization; see docs/kubernetes/install.md. Apply crds/ first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - operator.yaml
