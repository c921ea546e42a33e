"""Large files, whose bytes are beside the documents that name them (decision 0025). In the order in which a file meets them:

task.py        what gives the others their turn
quorum.py    the leader asks the other voters to keep an uploaded file, and they answer when they have it on their disks
fetcher.py    a node fetches what it lacks from others, part by part
catch_up.py   a replica moves only with its files
reconciler.py     what nobody names any more goes; what a replica here names and this node lacks is found
"""
