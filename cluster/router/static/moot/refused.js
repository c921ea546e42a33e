// The error class that the client exposes to pages, and console warnings.

/** The error for a failed operation, watch or connection. `name` is the class of a declared refusal, or else the reason. */
export class Refused extends Error {
  constructor({ reason, message, applied = "unknown", details = {} }) {
    super(message || reason);
    this.name = details.name ?? reason;
    this.reason = reason;
    this.arguments = JSON.parse(details.arguments ?? "[]");
    this.fields = Object.fromEntries(JSON.parse(details.names ?? "[]").map((name, place) => [name, this.arguments[place]]));
    this.applied = applied;
    this.details = details;
  }
}

/** Logs a warning that helps developers diagnose an empty page. */
export const warn = (what, { reason, message }) => console.warn(`moot: ${what}: ${message || reason}`);
