import { useAttempt, useDocument, useNow } from "moot-client/react";
import { useState } from "react";

import { client, roomOf, type LiveRoom, type View } from "./client";

const SNACKS = ["🥦", "🥕", "🍎", "🥨", "🍿", "🍪", "🍩", "🍕", "🎂"]; // worth 1 to 9 points

export function Room({ code }: { code: string }) {
  const room = roomOf(code);
  const { view, error } = useDocument(room);
  if (error) {
    const isMissing = error.reason === "UNKNOWN_DOCUMENT" || error.reason === "DOCUMENT_DELETED";
    return <section><p>{isMissing ? `Room ${code} is not open.` : error.message}</p><a href="/">Try another</a></section>;
  }
  if (!view) return null;

  const players = Object.values(view.players).toSorted((a, b) => b.score - a.score || a.name.localeCompare(b.name));
  return (
    <section>
      <h2>Room <code>{code}</code></h2>
      {view.phase === "lobby" && <p>Share the code or this page's address. To play against yourself, use a private window.</p>}
      {view.winner ? <p className="winner">🏆 {view.winner} wins!</p> : <p>The first to {view.goal} points wins.</p>}
      {view.deadline && <Countdown deadline={view.deadline} />}
      <Snacks room={room} view={view} />
      {client.principal in view.players ? <Controls room={room} view={view} /> : <Join room={room} />}
      <ol>
        {players.map(({ id, name, score, isAway }) => (
          <li key={id}>
            {name} {id === client.principal && "(you)"} {isAway && "(away)"} {view.deadline && view.ready.includes(id) && "✓"} <b>{score}</b>
          </li>
        ))}
      </ol>
    </section>
  );
}

function Countdown({ deadline }: { deadline: string }) {
  const now = useNow(client); // the cluster's clock, because a phone's may be wrong
  return <p className="hero" role="timer">{Math.max(0, Math.ceil((Date.parse(deadline) - now) / 1000))}</p>;
}

function Snacks({ room, view }: { room: LiveRoom; view: View }) {
  const hasJoined = client.principal in view.players;
  const { attempt, problem, isPending } = useAttempt(hasJoined); // not the round: a late tap is refused after its round
  return (
    <div className="snacks" aria-busy={isPending}>
      {view.snacks.map((snack) => {
        const takers = Object.values(view.grabs).filter((grab) => grab.snack === snack);
        return (
          <button
            key={snack}
            aria-pressed={view.grabs[client.principal]?.snack === snack}
            disabled={!hasJoined || view.phase !== "grabbing"}
            onClick={() => attempt(() => room.send("grab", { round: view.round, snack }))}
          >
            <span>{takers.length > 1 ? "💥" : SNACKS[snack - 1]}</span>+{snack}
            <small>{takers.map(({ player }) => view.players[player]?.name ?? "(left)").join(", ")}</small>
          </button>
        );
      })}
      <p role="alert">{problem}</p>
    </div>
  );
}

function Join({ room }: { room: LiveRoom }) {
  const [name, setName] = useState("");
  const { attempt, problem, isPending } = useAttempt(name);
  return (
    <form aria-busy={isPending} onSubmit={(event) => (event.preventDefault(), attempt(() => room.send("join", { name })))}>
      <input value={name} onChange={(event) => setName(event.target.value)} aria-label="Your name" placeholder="Your name" autoFocus required />
      <button>Join</button>
      <p role="alert">{problem}</p>
    </form>
  );
}

function Controls({ room, view }: { room: LiveRoom; view: View }) {
  const { name, isAway } = view.players[client.principal];
  const { attempt, problem, isPending } = useAttempt(`${view.round} ${Object.keys(view.players)}`);
  const start = () => room.send("start", { round: view.round + 1 });
  const leave = () => confirm("Leave the game, and lose your points?") && room.send("leave");
  return (
    <div className="controls" aria-busy={isPending}>
      {view.phase !== "grabbing" && <button onClick={() => attempt(start)}>{view.winner ? "Play again" : view.round ? "Next round" : "Start"}</button>}
      {isAway && <button onClick={() => attempt(() => room.send("join", { name }))}>I'm back</button>}
      <button className="quiet" onClick={() => attempt(leave)}>Leave</button>
      <p role="alert">{problem}</p>
    </div>
  );
}
