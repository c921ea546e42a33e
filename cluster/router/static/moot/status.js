// The label that tells a user whether the page is connected, and whether the cluster has the user's changes.

const DISCONNECTED = { connecting: "Connecting…", reconnecting: "Reconnecting…", offline: "Offline", login: "Login needed" };

/** Returns `client.statusText`. */
export function statusText({ status, saved, unsent, unsaved, error }) {
  const states = [...unsaved.values()];
  const failure = states.find((state) => state.message);
  if (status === "refused") return `Disconnected: ${error.message}`;
  if (status === "login" && error) return `Login failed: ${error.message}`;
  if (failure) return `${failure.applied === "unknown" ? "May not be" : "Not"} saved: ${failure.message}`;
  if (status !== "connected") return DISCONNECTED[status] + (saved ? "" : " (unsaved changes)");
  if (unsent || states.includes("saving")) return "Saving…";
  return saved ? "Saved" : "Unsaved changes";
}
