import type { IndexRow } from "moot-client";
import { useMemo, useState, useSyncExternalStore } from "react";

import { client, newLinks, noteOf, SPACE, useAttempt } from "./client";

type Row = IndexRow<{ title: string; changed: string }>;

/** A live query for the notes that have all these words. The asterisk makes the last one a prefix. */
const search = (text: string) => client.query<Row[]>(SPACE, "Library/mine", { where: { words: `${text}*` }, reverse: true });

async function createNote() {
  const key = crypto.randomUUID();
  await noteOf(key).create({ links: newLinks() });
  location.assign(`/${key}`);
}

/** The user's notes, most recently changed first. A search lists the best matches first. */
export function Library({ current }: { current: string }) {
  const [text, setText] = useState("");
  const mine = useMemo(() => search(text), [text]);
  const error = useSyncExternalStore(mine.subscribe, () => mine.error);
  const rows = useSyncExternalStore(mine.subscribe, () => mine.rows);
  const { attempt, problem } = useAttempt();
  return (
    <nav>
      <h1><a href="/">Notes</a></h1>
      <button className="primary" onClick={() => attempt(createNote())}>New note</button>
      <input type="search" aria-label="Search" placeholder="Search" value={text} onChange={({ target }) => setText(target.value)} />
      <p role="alert">{problem || error?.message}</p>
      {text && rows?.length === 0 && <small>No notes found</small>}
      {rows?.map(({ document: key, value }) => (
        <a key={key} href={`/${key}`} aria-current={key === current && "page"}>
          {value.title || "Untitled"}
          <small>{new Date(value.changed).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })}</small>
        </a>
      ))}
    </nav>
  );
}
