# A patch for the StatefulSet of coordinators.yaml that lets the coordinators share a node. Losing that node then stops the
# cluster, so use it only for a trial. docs/operations/deployment.md has the steps.
spec:
  template:
    spec:
      affinity: null
