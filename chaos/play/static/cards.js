// The game of cards. Each game is a document of its own.

import { ask, element, find, nameOf, paint } from "./guest.js";

const SIGNS = { clubs: "♣", diamonds: "♦", hearts: "♥", spades: "♠" };
const FACES = { jack: "J", queen: "Q", king: "K", ace: "A" };
const RANKS = ["2", "3", "4", "5", "6", "7", "8", "9", "10", "jack", "queen", "king", "ace"];
const PATIENCE_MS = 25_000; // then the others may begin another game

const [table, players, stock, top, turn, moves, hand] = ["#cards", "#players", "#stock", "#top", "#turn", "#moves", "#hand"].map(find);
const problem = find("#cards .wrong");
const NO_GAME = { players: [], hands: {}, top: null };

/** Returns what follows another game. */
export function startCards(client) {
  let game;
  let number = 0;
  let end = () => {};
  let calling; // an eight that waits for a suit
  let isSending = false;
  let me = "";
  let lastStage;
  let isLate = false; // somebody has thought for too long
  let thinking;
  let isAway = false; // the keyboard waits for the next turn
  let wins = {};

  const attempt = async (call) => {
    calling = undefined;
    isSending = true;
    problem.textContent = "";
    draw();
    await call().catch((error) => (problem.textContent = error.message));
    isSending = false;
    draw();
  };
  const send = (channel, parameters) => attempt(() => game.send(channel, parameters));

  const draw = () => {
    const view = game.view ?? NO_GAME;
    const now = view.players[view.turn % view.players.length];
    const isOn = view.top !== null && !view.winner;
    const isMine = isOn && now === me;
    const hadFocus = table.contains(document.activeElement);
    const stage = `${number} ${isOn} ${view.turn}`;
    if (lastStage !== stage) {
      lastStage = stage;
      problem.textContent = "";
      isLate = false;
      clearTimeout(thinking);
      thinking = setTimeout(() => ((isLate = true), draw()), PATIENCE_MS);
    }

    players.replaceChildren(...view.players.map((who) => {
      const count = view.counts[who];
      const item = element("li", { className: isOn && who === now ? "now" : "", children: [
        element("b", { textContent: `${who === me ? "You" : nameOf(who)}${wins[who] ? ` ★${wins[who]}` : ""}` }),
        element("span", { textContent: view.top ? `${count} ${count === 1 ? "card" : "cards"}` : "ready" }),
      ] });
      return paint(item, who);
    }));

    top.replaceChildren(...(view.top ? [face(view.top, "div")] : []));
    if (view.top?.rank === "8") top.append(element("p", { textContent: `${SIGNS[view.suit]}\ufe0e goes on`, className: colour(view.suit) }));

    const own = Object.values(view.hands).map(({ card }) => card);
    own.sort((one, other) => one.suit.localeCompare(other.suit) || RANKS.indexOf(one.rank) - RANKS.indexOf(other.rank));
    const fits = ({ rank, suit }) => rank === "8" || rank === view.top.rank || suit === view.suit;
    fill(hand, own.map((card) => {
      const button = face(card, "button");
      button.disabled = !isMine || isSending || !fits(card);
      button.onclick = () => {
        if (card.rank !== "8") return send("play", card);
        calling = card;
        draw();
      };
      return button;
    }));

    stock.disabled = !isMine || isSending;
    stock.classList.toggle("wanted", isMine && !own.some(fits));
    turn.textContent = told(view, now, isMine, own.some(fits));
    fill(moves, choices(view, now, isOn));
    refocus(hadFocus);
  };

  /** What had the focus is gone. Who plays by keyboard finds it at the next thing to do, also if that comes later. */
  const refocus = (hadFocus) => {
    isAway = hadFocus || (isAway && document.activeElement === document.body);
    const next = isAway && [moves, hand, stock.parentElement].map((part) => part.querySelector("button:enabled")).find(Boolean);
    if (next) {
      next.focus({ preventScroll: true });
      isAway = false;
    }
  };

  const told = (view, now, isMine, canPlay) => {
    if (view === NO_GAME) return game.error?.message ?? "Loading the game…";
    if (view.winner) return view.winner === me ? "You won!" : `${nameOf(view.winner)} won.`;
    if (!view.top) return view.players.includes(me) ? "Deal when all players have joined." : "Match the suit or the rank. Eights are wild. The first player with no cards left wins.";
    if (isMine) return calling ? "Choose a suit" : canPlay ? "Your turn" : "No playable card: draw one";
    return `${nameOf(now)} plays`;
  };

  const choices = (view, now, isOn) => {
    const made = (textContent, onclick, className = "main") => element("button", { textContent, onclick, className, disabled: isSending });
    if (view === NO_GAME) return [];
    if (calling) return Object.entries(SIGNS).map(([suit, sign]) => {
      const button = made(`${sign}\ufe0e`, () => send("play", { ...calling, call: suit }), `suit ${colour(suit)}`);
      button.ariaLabel = suit;
      return button;
    });
    const next = () => attempt(() => ask("/api/game", { over: number }).then(({ game }) => follow(game)));
    if (view.winner) return [made("Play again", next)];
    if (isOn) return isLate && now !== me ? [made("Start a new game", next, "")] : [];
    if (!view.players.includes(me)) return [made("Join the game", () => send("sit"))];
    return [made("Deal", () => send("deal"))];
  };

  const follow = (wanted) => {
    if (wanted <= number) return; // responses can arrive out of order
    const wasThere = game?.view?.players.includes(me);
    end();
    number = wanted;
    calling = undefined;
    game = client.document(`cards/${wanted}`);
    let winner;
    end = game.subscribe((view) => {
      draw();
      if (winner === null && view?.winner === me) celebrate();
      winner = view?.winner;
    });
    if (wasThere) game.send("sit").catch(() => {}); // the others may have dealt already
  };
  client.subscribe(() => {
    if (me === client.principal) return;
    me = client.principal;
    if (game) draw();
  });
  client.query("cards", "Winners").watch(({ games }) => {
    wins = games;
    if (game) draw();
  });
  stock.onclick = () => send("draw");
  hand.onkeydown = ({ key }) => {
    const way = { ArrowLeft: "previousElementSibling", ArrowRight: "nextElementSibling" }[key];
    let next = way && document.activeElement?.[way];
    while (next?.disabled) next = next[way];
    next?.focus();
  };
  return follow;
}

/** Keeps buttons that have not changed, because replacing one while it is pressed swallows the click. */
function fill(parent, buttons) {
  const isSame = buttons.length === parent.children.length && buttons.every((button, at) => button.isEqualNode(parent.children[at]));
  if (!isSame) parent.replaceChildren(...buttons);
}

const colour = (suit) => (suit === "hearts" || suit === "diamonds" ? "red" : "black");

function face({ rank, suit }, name) {
  const short = FACES[rank] ?? rank;
  const made = element(name, { className: `card ${colour(suit)}`, ariaLabel: `${rank} of ${suit}`, children: [
    element("b", { textContent: short }),
    element("span", { textContent: `${SIGNS[suit]}\ufe0e` }),
  ] });
  if (name === "div") made.role = "img";
  return made;
}

function celebrate() {
  for (let number = 0; number < 40; number++) {
    const piece = element("i", { className: "confetti", ariaHidden: "true" });
    piece.style.left = `${Math.random() * 100}vw`;
    piece.style.setProperty("--hue", Math.floor(Math.random() * 360));
    piece.style.animationDelay = `${Math.random() * 0.8}s`;
    piece.onanimationend = () => piece.remove();
    document.body.append(piece);
  }
}
