import { connect } from "moot-client";

import type { TemplateMessages, TemplateView } from "./document"; // regenerated whenever you save the document

export const SPACE = "template";

export const client = connect({ guest: true });

export const noteOf = (key: string) => client.document<TemplateView, TemplateMessages>(`${SPACE}/${key}`);

export type NoteDocument = ReturnType<typeof noteOf>;

export const newLinks = () => ({ editor: crypto.randomUUID(), reader: crypto.randomUUID() });

const COLORS = Object.entries({ Amber: "#b45309", Blue: "#2563eb", Green: "#15803d", Pink: "#db2777", Teal: "#0f766e", Violet: "#7c3aed" });
const ANIMALS = ["Badger", "Crane", "Fox", "Heron", "Lynx", "Otter", "Owl", "Panda", "Seal", "Tiger", "Wren"];

/** Derives a name and a color from a member's number, because guests have neither. No two members of a note share a name. */
export function personOf(note: NoteDocument, principal: string) {
  const number = Number(note.view?.numbers?.[principal]);
  if (Number.isNaN(number)) return { name: "Former member", color: "#756e64" };
  const [shade, color] = COLORS[number % COLORS.length];
  const round = Math.floor(number / (COLORS.length * ANIMALS.length)); // the lengths are coprime, so a round has every pair
  return { name: `${shade} ${ANIMALS[number % ANIMALS.length]}${round ? ` ${round + 1}` : ""}`, color };
}
