"""A backend that writes continuously with a context file, and appends each acknowledged entry to a file."""

import sys
import time
import uuid

from moot.sync import Settings, connect

# A write has to outlast the restore, which takes longer than the default timeout on a busy machine.
PATIENT = Settings(operation_timeout_ms=600_000)

with connect(context=sys.argv[1], settings=PATIENT) as client, open("acknowledged", "a") as acknowledged:
    while True:
        text = str(uuid.uuid4())
        client.document("notes", "python").send("add", {"text": text})
        print(text, file=acknowledged, flush=True)
        time.sleep(0.25)
