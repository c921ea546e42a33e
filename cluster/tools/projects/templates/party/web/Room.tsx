import { useNow } from "moot-client/react";
import { useSyncExternalStore } from "react";

import { client, useAttempt, useRoom } from "./client";

const SNACKS = ["🥦", "🥕", "🍎", "🥨", "🍿", "🍪", "🍩", "🍕", "🎂"]; // worth 1 to 9 points

export function Room({ code }: { code: string }) {
  const { room, view, error } = useRoom(code);
  const { attempt, problem } = useAttempt();
  if (error) {
    const isMissing = error.reason === "UNKNOWN_DOCUMENT" || error.reason === "DOCUMENT_DELETED";
    return <section><p>{isMissing ? `Room ${code} is not open.` : error.message}</p><a href="/">Start another</a></section>;
  }
  if (!view) return null;

  const me = client.principal, hasJoined = me in view.players, isGrabbing = view.phase === "grabbing";
  const players = Object.values(view.players).toSorted((a, b) => b.score - a.score || a.name.localeCompare(b.name));
  return (
    <section>
      <h2>Room <code>{code}</code></h2>
      {view.phase === "lobby" && <p>Share the code or this page's address. To play against yourself, use a private window.</p>}
      {view.deadline && <Countdown deadline={view.deadline} />}
      <div className="snacks">
        {view.snacks.map((snack) => {
          const takers = players.filter(({ id }) => view.grabs[id]?.snack === snack);
          return (
            <button
              key={snack}
              aria-pressed={view.grabs[me]?.snack === snack}
              disabled={!hasJoined || !isGrabbing}
              onClick={() => attempt(room.send("grab", { snack }))}
            >
              <span>{takers.length > 1 ? "💥" : SNACKS[snack - 1]}</span>+{snack}
              <small>{takers.map(({ name }) => name).join(", ")}</small>
            </button>
          );
        })}
      </div>
      <ol>
        {players.map(({ id, name, score }) => (
          <li key={id}>
            {name} {id === me && "(you)"} {isGrabbing && view.ready.includes(id) && "✓"} <b>{score}</b>
          </li>
        ))}
      </ol>
      {!hasJoined && (
        <form action={(form) => attempt(room.send("join", { name: String(form.get("name")) }))}>
          <input name="name" aria-label="Your name" placeholder="Your name" maxLength={16} autoFocus required />
          <button>Join</button>
        </form>
      )}
      {hasJoined && !isGrabbing && (
        <button onClick={() => attempt(room.send("start"))}>{view.phase === "lobby" ? "Start" : "Next round"}</button>
      )}
      <p role="alert">{problem}</p>
    </section>
  );
}

function Countdown({ deadline }: { deadline: string }) {
  const now = useNow(client); // the cluster's clock, because a phone's may be wrong
  return <p className="hero" role="timer">{Math.max(0, Math.ceil((Date.parse(deadline) - now) / 1000))}</p>;
}

export function Status() {
  const text = useSyncExternalStore(client.subscribe, () => client.error?.message ?? client.status);
  return <p role="status">{text !== "connected" && text}</p>;
}
