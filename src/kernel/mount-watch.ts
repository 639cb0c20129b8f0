/** Tells by one system call whether anything was mounted or unmounted: the kernel wakes whoever polls the list of mounts. */
import { closeSync, openSync } from "node:fs";
import { Epoll, EPOLLET, EPOLLIN } from "./epoll.ts";

export class MountWatch implements Disposable {
  readonly #list = openSync("/proc/self/mountinfo", "r");
  readonly #epoll = new Epoll();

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

  [Symbol.dispose](): void {
    this.#epoll[Symbol.dispose]();
    closeSync(this.#list);
  }
}
