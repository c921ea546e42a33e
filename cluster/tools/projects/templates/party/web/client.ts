import { connect, type Live } from "moot-client";

import type * as module from "../template"; // only types: the document's code stays on the server

export type LiveRoom = Live<typeof module>;
export type View = NonNullable<LiveRoom["view"]>;

export const client = connect({ guest: true });

export const roomOf = (code: string): LiveRoom => client.document(`template/${code}`);

/** People type a code in either case, and with spaces or dashes. */
export const codeOf = (typed: string) => typed.toUpperCase().replace(/[^A-Z]/g, "");
