"""What nodes send each other about shards. Plain data.

ready           everything that one turn of a node wants done, and the messages about shards and their replicas
items          questions about what documents send each other
files          messages about large files
placement      reports to the placement controller, and its orders
halts          messages about a command that has halted a replica
divergence     messages about documents whose replicas differ
"""
