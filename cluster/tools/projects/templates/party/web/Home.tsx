import { Refused } from "moot-client";
import { useAttempt } from "moot-client/react";

import { codeOf, roomOf } from "./client";

const LETTERS = "BCDFGHJKLMNPQRSTVWXZ"; // no vowels, so no words

async function openRoom() {
  const code = Array.from(crypto.getRandomValues(new Uint32Array(5)), (random) => LETTERS[random % LETTERS.length]).join("");
  try {
    await roomOf(code).create();
  } catch (error) {
    if (error instanceof Refused && error.reason === "DOCUMENT_EXISTS") return openRoom();
    throw error;
  }
  location.assign(`/${code}`);
}

export function Home() {
  const { attempt, problem } = useAttempt();
  return (
    <section>
      <p className="hero" aria-hidden>🍩🍕🥨</p>
      <p>Grab a snack in secret. If somebody else grabs it too, you both go hungry.</p>
      <button onClick={() => attempt(openRoom)}>New room</button>
      <form action={(form) => location.assign(`/${codeOf(form.get("code") as string)}`)}>
        <input name="code" aria-label="Room code" placeholder="Room code" pattern="\W*([A-Za-z]\W*){5}" title="Five letters" autoComplete="off" required />
        <button>Enter</button>
      </form>
      <p role="alert">{problem}</p>
    </section>
  );
}
