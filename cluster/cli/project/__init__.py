"""The commands with which authors create, run, test and deploy a project.

new.py               `moot new`
dev.py               `moot dev`
deploy.py            `moot deploy`
deploy_check.py      `moot deploy --check`
deploy_plan.py       plans the code and settings of each space
deploy_scope.py      selects the classes of a deployment
rollback.py          `moot rollback`
last_deployment.py   finds the spaces that the last `moot deploy` has changed
dev_supervisor.py    restarts the server of `moot dev` when it gets stuck
npm_package.py       `moot npm-package`
testkit.py           `moot testkit`
worker.py            `moot worker`
worker_processes.py  supervises the worker processes
module_builder.py    rebuilds compiled documents for `moot dev`
wasm.py              `moot wasm build`, `check`
"""
