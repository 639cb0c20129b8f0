/** Detects mounts and unmounts with one system call, by polling /proc/self/mountinfo with epoll. */
import { closeSync, openSync, readFileSync } from "node:fs";
import { Epoll, EPOLLET, EPOLLIN } from "../sockets/epoll.ts";

export class MountWatch implements Disposable {
  readonly #list = openSync("/proc/self/mountinfo", "r");
  readonly #epoll = new Epoll();
  #table = "";

  constructor() {
    this.#epoll.add(this.#list, EPOLLIN + EPOLLET);
  }

  /** Whether the table has changed since the last call; true on the first. Never blocks. */
  touched(): boolean {
    let touched = false;
    this.#epoll.wait(0, () => {
      touched = true;
    });
    return touched;
  }

  /**
   * The mount table, cached until it changes, because reading it gets slower with every container. For short-lived use
   * only: a rename causes no notification.
   */
  table(): string {
    if (this.touched()) this.#table = readFileSync("/proc/self/mountinfo", "utf8");
    return this.#table;
  }

  [Symbol.dispose](): void {
    this.#epoll[Symbol.dispose]();
    closeSync(this.#list);
  }
}
