"""The messages that nodes exchange about shards. They are plain data.

ready          the output of one turn of a node, and the messages about shards and their replicas
items          queries about messages between documents
files          messages about large files
placement      reports to the placement controller, and its orders
halts          messages about a command that has halted a replica or parked a document
copies         messages about retired copies
divergence     messages about documents whose replicas have diverged
"""
