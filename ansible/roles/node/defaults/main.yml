---
# Set by adopt.yml: the node takes over a running server instead of bootstrapping a cluster.
node_adopts: false
