"""Changes where a shard's replicas are: by hand, or as the placement controller orders.

| file | what it does |
|---|---|
| `confchange.py` | configuration changes, moves and leadership transfers at a shard's leader |
| `agent.py` | this node's part in automatic placement: it holds the parts below |
| `reports.py` | tells the controller what this node leads and which nodes it does not hear |
| `controller.py` | runs the placement controller while this node leads the system shard |
| `orders.py` | carries out the controller's orders |
| `map_sync.py` | proposes changes of the shard map after a shard's configuration changed |
| `load.py` | measures how busy and how large the shards are that this node leads |
"""
