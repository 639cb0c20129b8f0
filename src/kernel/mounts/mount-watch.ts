/** Tells by one system call whether anything was mounted or unmounted: the kernel wakes whoever polls the list of mounts. */
import { closeSync, openSync, readFileSync } from "node:fs";
import { Epoll, EPOLLET, EPOLLIN } from "../sockets/epoll.ts";

export class MountWatch implements Disposable {
  readonly #list = openSync("/proc/self/mountinfo", "r");
  readonly #epoll = new Epoll();
  #table = "";

  constructor() {
    this.#epoll.add(this.#list, EPOLLIN + EPOLLET);
  }

  /** Since the last call; true at the first. Never waits. */
  touched(): boolean {
    let touched = false;
    this.#epoll.wait(0, () => {
      touched = true;
    });
    return touched;
  }

  /** The list, read again only after a change: with each container it takes longer. For a while only: a rename is not told. */
  table(): string {
    if (this.touched()) this.#table = readFileSync("/proc/self/mountinfo", "utf8");
    return this.#table;
  }

  [Symbol.dispose](): void {
    this.#epoll[Symbol.dispose]();
    closeSync(this.#list);
  }
}
