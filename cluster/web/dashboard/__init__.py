"""`moot dashboard`: a page on which operators see a running cluster, and change it by commands that the page shows.

    server.py       serves the page: JSON calls, and Server-Sent Events with what is new
    readings.py     asks the cluster how it is, once a second, and keeps five minutes
    shards.py       the shards, those that need attention first
    past.py         earlier states of documents: runs their histories in this process
    search.py       finds a text in what documents hold
    actions.py      what the page can change: each is a command of `moot`
    static/         the page: HTML, CSS, and modules of JavaScript; look.css and scale.js are also those of reports

It is a process of its own and no part of a node: pages of documents share the origin of their node, and could call it there;
and running a long history would hold up whatever else that node does.
"""
