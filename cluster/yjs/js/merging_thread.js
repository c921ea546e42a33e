// The script of a worker thread that makes one snapshot. See threads.js.

import { parentPort, workerData } from "node:worker_threads";
import * as Y from "yjs";

import { snapshotOf } from "./snapshot.js";

const { snapshot, updates, gc } = workerData;
parentPort.postMessage(snapshotOf(Y, snapshot, updates, { gc }));
