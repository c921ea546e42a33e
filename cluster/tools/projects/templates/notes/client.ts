import { connect } from "moot-client";
import { useState } from "react";

import type { TemplateMessages, TemplateView } from "./document"; // regenerated whenever you save the document

export const SPACE = "template";

export const client = connect({ guest: true });

export const noteOf = (key: string) => client.document<TemplateView, TemplateMessages>(`${SPACE}/${key}`);

export type NoteDocument = ReturnType<typeof noteOf>;

export const newLinks = () => ({ editor: crypto.randomUUID(), reader: crypto.randomUUID() });

const COLORS = { Amber: "#b45309", Blue: "#2563eb", Green: "#15803d", Pink: "#db2777", Teal: "#0f766e", Violet: "#7c3aed" };
const ANIMALS = ["Badger", "Crane", "Fox", "Heron", "Lynx", "Otter", "Owl", "Panda", "Seal", "Tiger", "Wren"];

/** Derives a name and a color from a principal, because guests have neither. */
export function personOf(principal: string) {
  const hash = [...principal].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0)) >>> 0, 0);
  const colors = Object.entries(COLORS);
  const [shade, color] = colors[hash % colors.length];
  return { name: `${shade} ${ANIMALS[hash % ANIMALS.length]}`, color };
}

/** `attempt` awaits a call, and `problem` is the reason why the last one failed, such as the text of a refusal. */
export function useAttempt() {
  const [problem, setProblem] = useState("");
  const attempt = (call: Promise<unknown>) => call.then(() => setProblem(""), (error: Error) => setProblem(error.message));
  return { attempt, problem };
}
