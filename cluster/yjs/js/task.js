// Runs an async function one call at a time, and retries it with exponential backoff.

const RETRY_MIN_MS = 500;
const RETRY_MAX_MS = 30_000;

/** A task calls `ended` after each run. `error` is the error of the latest run, if it failed. */
export class Task {
  error = undefined;

  #run;
  #ended;
  #isWanted = false;
  #isRunning = false;
  #isStopped = false;
  #delayMs = RETRY_MIN_MS;
  #timer;

  constructor(run, ended) {
    this.#run = run;
    this.#ended = ended;
  }

  /** Runs the function now, or else after its current run or delay. */
  async start() {
    this.#isWanted = true;
    if (this.#isRunning) return;
    this.#isRunning = true;
    while (this.#isWanted && !this.#timer && !this.#isStopped) {
      this.#isWanted = false;
      try {
        await this.#run();
        this.error = undefined;
        this.#delayMs = RETRY_MIN_MS;
      } catch (error) {
        this.error = error;
        if (!this.#isStopped) this.#retryLater();
      }
      this.#ended();
    }
    this.#isRunning = false;
  }

  #retryLater() {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.start();
    }, this.#delayMs);
    this.#delayMs = Math.min(2 * this.#delayMs, RETRY_MAX_MS);
  }

  /** Lets the next `start` run the function immediately. */
  skipDelay() {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  stop() {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }
}
