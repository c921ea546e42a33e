// The application's Node.js worker.
import { worker } from "moot-client/worker";

export const repeat = worker("nodejs@service", async (text: string) => text);
