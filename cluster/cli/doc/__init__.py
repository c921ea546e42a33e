"""`moot doc`: the commands that act on one document.

commands.py     `moot doc create`, `send`, `identify`, `read`, `blob`, `watch`, `list`, `delete`
history.py      `moot doc inspect`, `log`, `replay`
time_travel.py  `moot doc show`, `diff`, `why`, `audit`
roles.py        their option `--role`, and `moot doc why --denied`
fork.py         `moot doc fork`
repair.py       `moot doc repair`, `thaw`
erase.py        `moot doc erase`
divergences.py  `moot doc divergences`
links.py        `moot doc links`
flows.py        `moot doc flows`
failures.py     `moot doc failures`
answer.py       `moot doc answer`
"""
