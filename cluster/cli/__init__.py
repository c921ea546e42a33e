"""The `moot` command-line interface.

Start with app.py, which names the module of each command. A command `moot GROUP NAME` is in GROUP.py or, if the group has many,
in GROUP_TOPIC.py. Modules are imported when one of their commands is used.

    app.py                 the entry point, and the list of all groups and commands
    lazy.py                groups that import a command's module on first use
    lengths.py             durations, such as 30m
    standard_streams.py    handles closed standard streams and unencodable text
    output.py              text for people, JSON for programs, failures and their next steps
    tables.py              tables of any length
    target_cluster.py      resolves a command's cluster and credentials
    reach.py               `Cluster`, through which a command calls that cluster
    target_options.py      the shared options that select a cluster

    demo.py play.py        `moot demo`, `moot play`
    new.py dev.py          `moot new`, `moot dev`
    deploy.py              `moot deploy`
    dev_supervisor.py      restarts the server of `moot dev` when it gets stuck
    testkit.py             `moot testkit`
    worker.py              `moot worker`
    worker_processes.py    supervises the worker processes
    project_workers.py     runs workers for `moot up`
    module_builder.py      rebuilds compiled documents for `moot dev`
    wasm.py                `moot wasm build`, `check`
    local_commands.py      `moot up`, `down`, `kill`, `pause`, `restart`
    local_supervisor.py    restarts stuck nodes of `moot up`
    local_dashboard.py     the dashboard of `moot up`
    launcher.py            the process from which the nodes of a local cluster are forked

    status.py              `moot status`, `nodes`, `where`
    top.py                 `moot top`
    support.py             `moot support bundle`
    overview.py            renders the output of `moot status`
    dashboard.py           `moot dashboard`
    nodes_why.py           `moot nodes --why`

    shards.py              `moot shards list`, `show`, `transfer`, `isolate`
    shards_move.py         `moot shards move`
    shards_split.py        `moot shards split`
    shards_placement.py    `moot shards why`, `freeze`, `thaw`
    shards_retired.py      `moot shards retired list`, `keep`, `give-up`
    shards_time.py         `moot shards time`
    shards_recover.py      `moot shards recover`

    node.py                `moot node start`
    node_process.py        the process of a node or supervisor: event loop, signals, exit codes
    node_subject.py        the node or host that a command acts on
    node_drain.py          `moot node drain`, `decommission`
    node_maintenance.py    `moot node maintenance`
    backup.py              `moot backup`
    backup_plan.py         renders the plan of a restore
    restore_target.py      locks the directory that a restore writes to
    archive_place.py       the archive store that a command reads, and its options
    config.py              `moot config show`, and the settings of a node as flags

    secrets.py             `moot secrets`
    node_invite.py         `moot node invite`
    node_upgrade.py        `moot node finish-upgrade`
    node_distrust.py       `moot node distrust`
    authority.py           `moot authority`
    token.py access.py     `moot token`, `moot access`
    context.py             `moot context`

    space.py               `moot space list`, `show`, `errors`
    space_aggregate.py     `moot space aggregate`, `find`
    space_feed.py          `moot space feed`
    space_deploy.py        `moot space deploy`, `rollback`, `retry`
    space_check.py         `moot space deploy --check`
    space_editions.py      `moot space check`
    deploy_edition.py      agrees with a cluster on the edition of a deployment
    space_restore_code.py  `moot space restore-code`
    space_restore_fields.py  `moot space restore-fields`
    space_explain.py       `moot space explain`
    space_schema.py        `moot space schema`
    space_transfer.py      `moot space export`, `import`
    space_restore.py       `moot space restore`
    space_fork.py          `moot space fork`
    space_settings.py      `moot space settings`
    space_usage.py         `moot space usage`, `fund`
    space_delete.py        `moot space delete`

    doc.py                 `moot doc create`, `send`, `read`, `blob`, `watch`, `list`, `delete`
    doc_history.py         `moot doc inspect`, `log`, `replay`
    doc_past.py            `moot doc show`, `diff`, `why`, `audit`
    doc_fork.py            `moot doc fork`
    doc_repair.py          `moot doc repair`, `thaw`
    doc_erase.py           `moot doc erase`
    doc_divergences.py     `moot doc divergences`
    doc_links.py           `moot doc links`
    doc_flows.py           `moot doc flows`
    doc_answer.py          `moot doc answer`

    bench.py               `moot bench`
    bench_peers.py         `moot bench peers`
    bench_transfer.py      `moot bench transfer`
    bench_rooms.py         `moot bench rooms`
    bench_scale.py         `moot bench scale`
    chaos.py               `moot chaos sim`, `shrink`, `mutants`
    chaos_authored.py      `moot chaos sim FILE::CLASS`
    chaos_days.py          `moot chaos days`
    chaos_disks.py         `moot chaos disks`
    chaos_drill.py         `moot chaos drill`
    chaos_routers.py       `moot chaos routers`
    chaos_soak.py          `moot chaos soak`
    chaos_gossip.py        `moot chaos gossip`
    chaos_history.py       `moot chaos history`
    chaos_live.py          `moot chaos live FILE::CLASS`
    chaos_privacy.py       `moot chaos privacy`

    errors_page.py         prints docs/errors.md
    settings_page.py       prints docs/settings.md
    metrics_page.py        prints docs/metrics-reference.md
    client_page.py         prints docs/authoring/python-client.md
    commands_page.py       prints docs/cli.md
    markdown.py            converts plain text to Markdown for generated pages

No other package imports this one, except tests/.
"""
