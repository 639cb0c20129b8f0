/** Messages between the daemon and the userland proxy's thread. The receiver owns any file descriptor in a message. */

export interface ProxyEndpoint {
  readonly address: string;
  readonly port: number;
}

/** The target of a client's connection. */
export interface ProxyTarget extends ProxyEndpoint {
  /** The namespace to connect from; defaults to the daemon's. */
  readonly ns?: number | undefined;
  /** Bytes to send before the client's data. */
  readonly preface?: Uint8Array | undefined;
}

/** A route that is the same for all clients. */
export interface FixedRoute extends Omit<ProxyTarget, "preface"> {
  /** Send a PROXY header first, with the client as source and this endpoint as destination. */
  readonly header?: ProxyEndpoint | undefined;
}

/** What happens to connections when their listener closes: they are reset, or left to finish. */
export type Parting = "reset" | "linger";

export type ToProxyThread =
  | {
      readonly kind: "listen";
      readonly id: number;
      /** A non-blocking listening socket. */
      readonly fd: number;
      /** If absent, the thread requests a route for each client. */
      readonly route?: FixedRoute | undefined;
      /** The limit on concurrent connections. Further clients wait in the accept queue. */
      readonly maxClients: number;
    }
  /** A client that was accepted before the listener was handed over. */
  | { readonly kind: "client"; readonly id: number; readonly fd: number }
  | { readonly kind: "answer"; readonly question: number; readonly route?: ProxyTarget | undefined }
  | { readonly kind: "close"; readonly id: number; readonly parting: Parting }
  | { readonly kind: "stop" };

export type FromProxyThread =
  | {
      readonly kind: "ask";
      readonly id: number;
      readonly question: number;
      readonly client: ProxyEndpoint;
      readonly at: ProxyEndpoint;
    }
  /** The connection limit was reached, so further clients wait. */
  | { readonly kind: "full"; readonly id: number; readonly open: number }
  | { readonly kind: "trouble"; readonly id: number; readonly error: string };

/** The thread's startup data. */
export interface ProxyThreadData {
  /** An eventfd that signals new messages. */
  readonly wake: number;
  readonly port: import("node:worker_threads").MessagePort;
  /** One byte per file descriptor, 1 while the thread owns it, so that the daemon can close it if the thread dies. */
  readonly held: Uint8Array;
  /** The limit on concurrent connections across all listeners. */
  readonly maxClients: number;
}
