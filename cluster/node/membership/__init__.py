"""Cluster membership: how a node finds and joins its cluster, and tracks the other members.

bootstrap.py          decides at startup whether to create, join or resume a cluster
new_cluster.py        derives a new cluster's ID and initial configuration from the settings
stored_settings.py    compares the settings with the cluster in the data directory
start_check.py        asks the peers whether this node may start
required_version.py   sets the peer version that a cluster requires without an operator
hosts.py              infers from their addresses which nodes share a host
credentials.py        loads or obtains the credentials of a node in a secure cluster
shared_secrets.py     the rules for distributing rotated secrets
data_directory.py     opens the data directory, and replaces a corrupt store
cluster_file.py       the file CLUSTER: the initial configuration and the last known members
restored.py           (optional) creates the data directory for a restored cluster
join_client.py        introduces this node to a member
join_server.py        handles introductions from other nodes, and registers them
router_server.py      attaches routers to this node
membership.py         connects to the registered nodes, and keeps this node's registration current
clone_detection.py    prevents two copies of a data directory from running as the same node
split_brain.py        detects that two clusters list the same node
name_claims.py        decides which side then stops
map_check.py          detects that the nodes have different shard maps
address_overrides.py  tracks new node addresses that are not registered yet
gossip.py             connects the gossip protocol to the rest of the node
"""
