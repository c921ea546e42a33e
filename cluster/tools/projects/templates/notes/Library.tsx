import type { IndexRow } from "moot-client";
import { useSyncExternalStore } from "react";

import { client, newLinks, noteOf, SPACE, useAttempt } from "./client";

const mine = client.query<IndexRow<{ title: string; changed: string }>[]>(SPACE, "Library/mine", { reverse: true });

async function createNote() {
  const key = crypto.randomUUID();
  await noteOf(key).create({ links: newLinks() });
  location.assign(`/${key}`);
}

/** The user's notes, most recently changed first. */
export function Library({ current }: { current: string }) {
  const rows = useSyncExternalStore(mine.subscribe, () => mine.rows);
  const { attempt, problem } = useAttempt();
  return (
    <nav>
      <h1><a href="/">Notes</a></h1>
      <button className="primary" onClick={() => attempt(createNote())}>New note</button>
      <p role="alert">{problem}</p>
      {rows?.map(({ document: key, value }) => (
        <a key={key} href={`/${key}`} aria-current={key === current && "page"}>
          {value.title || "Untitled"}
          <small>{new Date(value.changed).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })}</small>
        </a>
      ))}
    </nav>
  );
}
